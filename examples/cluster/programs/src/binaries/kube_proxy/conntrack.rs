//! The conntrack flags and the sysctls that they set.

use std::path::Path;

use clap::Args;
use kube_netproxy::Settings;
use serde_json::{Value, json};

/// The conntrack settings. A flag that is unset or zero leaves the host's setting unchanged.
#[derive(Args)]
pub(crate) struct ConntrackFlags {
    /// The maximum number of conntrack entries per CPU core [default: the host's setting, as for all --conntrack flags].
    #[arg(long, value_name = "N")]
    conntrack_max_per_core: Option<u32>,
    /// The minimum conntrack table size, regardless of the number of cores.
    #[arg(long, value_name = "N")]
    conntrack_min: Option<u32>,
    /// Treat out-of-window TCP packets as valid.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    conntrack_tcp_be_liberal: Option<bool>,
    /// The idle timeout of established TCP connections.
    #[arg(long, value_name = "DURATION")]
    conntrack_tcp_timeout_established: Option<String>,
    /// The idle timeout of TCP connections in CLOSE_WAIT.
    #[arg(long, value_name = "DURATION")]
    conntrack_tcp_timeout_close_wait: Option<String>,
    /// The idle timeout of unreplied UDP flows.
    #[arg(long, value_name = "DURATION")]
    conntrack_udp_timeout: Option<String>,
    /// The idle timeout of UDP flows that have seen replies.
    #[arg(long, value_name = "DURATION")]
    conntrack_udp_timeout_stream: Option<String>,
}

impl ConntrackFlags {
    /// Returns these flags as the `conntrack` section of a `KubeProxyConfiguration`.
    pub(crate) fn section(&self) -> Value {
        json!({
            "maxPerCore": self.conntrack_max_per_core,
            "min": self.conntrack_min,
            "tcpBeLiberal": self.conntrack_tcp_be_liberal,
            "tcpEstablishedTimeout": self.conntrack_tcp_timeout_established,
            "tcpCloseWaitTimeout": self.conntrack_tcp_timeout_close_wait,
            "udpTimeout": self.conntrack_udp_timeout,
            "udpStreamTimeout": self.conntrack_udp_timeout_stream,
        })
    }
}

/// Writes the conntrack sysctls under `dir`. Failures are only logged, because some sysctls are read-only in
/// a container and Services work without them.
pub(crate) fn set_sysctls(settings: &Settings, dir: &Path) {
    let cores = std::thread::available_parallelism().map_or(1, |cores| cores.get() as u64);
    for (name, value) in settings.conntrack_sysctls(cores) {
        if let Err(error) = std::fs::write(dir.join(name), value.to_string()) {
            tracing::warn!(name, value, %error, "failed to set a conntrack limit, so the host's value stays");
        }
    }
}
