//! The settings of the scrape loop and the served versions.

use std::time::Duration;

/// The configuration of a [`MetricsServer`](crate::MetricsServer). Start from the default.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// The scrape interval; default 15 s.
    pub resolution: Duration,
    /// The timeout for scraping a kubelet; default 10 s.
    pub timeout: Duration,
    /// How many kubelets are scraped concurrently, at least one; default 64.
    pub parallel: usize,
    /// Whether `v1`, which Kubernetes 1.37 introduced, is served next to `v1beta1`; default false.
    pub serves_v1: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            resolution: Duration::from_secs(15),
            timeout: Duration::from_secs(10),
            parallel: 64,
            serves_v1: false,
        }
    }
}
