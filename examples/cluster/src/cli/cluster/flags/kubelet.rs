//! Cluster-wide kubelet flags.

use std::time::Duration;

use clap::Args;
use kube_cluster_programs::defaulted::{Defaulted, DefaultedParser};
use kube_node::EvictionHard;

/// Kubelet settings that apply to all nodes.
#[derive(Args, Clone, Debug)]
pub(crate) struct KubeletFlags {
    /// Hard eviction thresholds. Omitted signals have none, except `pid.available`.
    #[arg(
        long,
        default_value = "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,imagefs.available<15%,imagefs.inodesFree<5%,pid.available<10%",
        value_parser = DefaultedParser(str::parse::<EvictionHard>),
        value_name = "THRESHOLDS"
    )]
    pub(super) eviction_hard: Defaulted<EvictionHard>,
    /// Disk usage in percent at which image garbage collection starts; 100 disables it.
    #[arg(long, default_value = "85", value_parser = DefaultedParser(clap::value_parser!(u8).range(6..=100)), value_name = "PERCENT")]
    pub(super) image_gc_high_threshold: Defaulted<u8>,
    /// Grace period for graceful node shutdown, which needs systemd; the last third is for critical pods. 0s disables it.
    #[arg(long, default_value = "30s", value_parser = DefaultedParser(kube_api_values::duration::parse_unsigned), value_name = "DURATION")]
    pub(super) shutdown_grace_period: Defaulted<Duration>,
    /// Resources reserved for the system on each node, such as cpu=500m,memory=1Gi.
    #[arg(long, value_delimiter = ',', value_parser = parse_resource_quantity, value_name = "RESOURCES")]
    pub(super) system_reserved: Vec<(String, String)>,
}

/// Splits `RESOURCE=QUANTITY`. The error is the message that clap shows.
fn parse_resource_quantity(text: &str) -> Result<(String, String), &'static str> {
    let (resource, amount) = text.split_once('=').ok_or("expected RESOURCE=QUANTITY")?;
    Ok((resource.to_owned(), amount.to_owned()))
}
