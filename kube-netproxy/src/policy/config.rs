//! The NetworkPolicy enforcer's configuration.

use std::time::Duration;

use super::budget::default_namespace_rules;
use crate::{Error, Result};

/// Settings of an [`Enforcer`](super::Enforcer).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EnforcerConfig {
    /// Name of the node on which policies are enforced. It must be set.
    pub node_name: String,
    /// Minimum interval between two rule syncs; changes in between are batched. Sustained
    /// changes that are expensive to sync stretch it to a second, except for new pods. Default: 10 ms.
    pub min_sync_period: Duration,
    /// Delay before a failed sync is retried. Default: 1 s.
    pub retry_period: Duration,
    /// Maximum time for which the [`PodStartGate`](super::PodStartGate) delays a new pod's startup while its policies
    /// are applied. Default: 20 s.
    pub pod_start_timeout: Duration,
    /// The most rules for the pods of one namespace on this node. Beyond it, the largest policies isolate their pods but
    /// allow nothing, and get an Event. A policy takes one rule for each port of each peer and `except` entry, and one for
    /// every 16 peer pods; pods with the same policies share them. Default: one for each 64 KiB of memory, from 4,096 to
    /// 65,536.
    pub namespace_rules: usize,
}

impl Default for EnforcerConfig {
    fn default() -> Self {
        Self {
            node_name: String::new(),
            min_sync_period: Duration::from_millis(10),
            retry_period: Duration::from_secs(1),
            pod_start_timeout: Duration::from_secs(20),
            namespace_rules: default_namespace_rules(),
        }
    }
}

impl EnforcerConfig {
    /// Validates the configuration.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] with the name of the invalid field.
    pub fn validate(&self) -> Result<()> {
        if self.node_name.is_empty() {
            let reason = "must be set, or no pod's policies are enforced".into();
            return Err(Error::Invalid { field: "node_name", reason });
        }
        if self.retry_period.is_zero() {
            return Err(Error::Invalid { field: "retry_period", reason: "must be greater than zero".into() });
        }
        Ok(())
    }
}
