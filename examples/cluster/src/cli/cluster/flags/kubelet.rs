//! Cluster-wide kubelet flags.

use std::time::Duration;

use clap::Args;
use kube_node::EvictionHard;

/// Kubelet settings that apply to all nodes.
#[derive(Args, Clone, Debug)]
#[non_exhaustive]
pub struct KubeletFlags {
    /// Hard eviction thresholds. Omitted signals have none, except `pid.available`.
    #[arg(
        long,
        default_value = "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,imagefs.available<15%,imagefs.inodesFree<5%,pid.available<10%",
        value_name = "THRESHOLDS"
    )]
    pub eviction_hard: EvictionHard,
    /// Disk usage in percent at which image garbage collection starts; 100 disables it.
    #[arg(long, default_value_t = 85, value_parser = clap::value_parser!(u8).range(6..=100), value_name = "PERCENT")]
    pub image_gc_high_threshold: u8,
    /// Grace period for graceful node shutdown, which needs systemd; the last third is for critical pods. 0s disables it.
    #[arg(long, default_value = "30s", value_parser = kube_api_values::duration::parse_unsigned, value_name = "DURATION")]
    pub shutdown_grace_period: Duration,
    /// Resources reserved for the system on each node, such as cpu=500m,memory=1Gi.
    #[arg(long, value_delimiter = ',', value_parser = parse_resource_quantity, value_name = "RESOURCES")]
    pub system_reserved: Vec<(String, String)>,
}

fn parse_resource_quantity(text: &str) -> Result<(String, String), String> {
    let (resource, amount) = text.split_once('=').ok_or("expected RESOURCE=QUANTITY")?;
    Ok((resource.to_owned(), amount.to_owned()))
}
