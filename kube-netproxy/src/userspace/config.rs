//! The settings of the userspace dataplane.

use std::time::Duration;

/// Limits and timeouts of the userspace dataplane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserspaceConfig {
    /// Maximum concurrent TCP connections across all Services; further ones wait. Each takes two file descriptors and
    /// 16 KiB. Default: 4096.
    pub connections: usize,
    /// Maximum UDP sessions per Service port; the longest idle one is evicted. Default: 512.
    pub udp_sessions: usize,
    /// Idle timeout of a UDP session. Default: 60 s.
    pub udp_timeout: Duration,
    /// Timeout for connecting to an endpoint before the next one is tried. Default: 5 s.
    pub connect_timeout: Duration,
}

impl Default for UserspaceConfig {
    fn default() -> Self {
        Self {
            connections: 4096,
            udp_sessions: 512,
            udp_timeout: Duration::from_secs(60),
            connect_timeout: Duration::from_secs(5),
        }
    }
}
