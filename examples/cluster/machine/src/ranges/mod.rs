//! The cluster's CIDRs. They are chosen at the first start to avoid the host's networks, and persisted from
//! then on.

mod choice;
mod second;
mod stored;
#[cfg(test)]
mod tests;

use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_cluster_programs::progress::Progress;
use kube_node::network::host::{HostNetwork, Network};
use kube_node::network::mesh::Mode;
use kube_store::Store;

use crate::MachineConfig;
use choice::{KINDS, PrimaryCidrs};
use stored::StoredCidrs;

pub(super) use choice::{conflicts, refuse_overlap};

/// A cluster's Service, pod and load balancer CIDRs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterCidrs {
    /// The Service CIDR; its IP family is the primary one. Default: 10.96.0.0/12, or a free range if that overlaps a host network.
    pub services: IpNet,
    /// The pod CIDR. Default: 10.244.0.0/16, or a free range.
    pub pods: IpNet,
    /// The CIDR for Services of type LoadBalancer. Default: 10.112.0.0/24, or a free range.
    pub load_balancers: IpNet,
    /// The Service CIDR of the secondary IP family, for dual stack.
    pub second_services: Option<IpNet>,
    /// The pod CIDR of the secondary IP family.
    pub second_pods: Option<IpNet>,
}

impl Default for ClusterCidrs {
    fn default() -> Self {
        let [services, pods, load_balancers] = KINDS.map(|kind| kind.default);
        Self { services, pods, load_balancers, second_services: None, second_pods: None }
    }
}

/// Formats CIDRs as a comma-separated flag value.
pub(crate) fn comma_separated(ranges: &[IpNet]) -> String {
    ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// Resolves and saves the effective CIDRs. Returns the updated configuration, and whether this is the
/// cluster's first start. `store` is `None` if the store runs as a static pod.
pub(super) async fn resolve_and_save(
    machine: &MachineConfig,
    store: Option<&dyn Store>,
    progress: &Progress,
) -> Result<(MachineConfig, bool), Failure> {
    let stored = StoredCidrs::read(machine, store).await?;
    let settled = match &stored {
        None => {
            with_primary_cidrs(machine, choose_initial(machine, |line| progress.say(&format!("  {line}")))?)
        }
        Some(stored) => apply_stored(machine, stored)?,
    };
    json_file::write(&machine.data_dir.join(stored::FILE), &stored::RangesFile::from(&settled))?;
    Ok((settled, stored.is_none()))
}

/// Returns the configuration with the CIDRs saved in the data directory, if there are any.
pub(super) fn load_saved(machine: &MachineConfig) -> Result<Option<MachineConfig>, Failure> {
    StoredCidrs::from_data_dir(&machine.data_dir)?.map(|stored| apply_stored(machine, &stored)).transpose()
}

fn apply_stored(machine: &MachineConfig, stored: &StoredCidrs) -> Result<MachineConfig, Failure> {
    let mut config = with_primary_cidrs(machine, choice::resolve_existing(explicit_cidrs(machine), stored)?);
    [config.ranges.second_services, config.ranges.second_pods] =
        second::resolve_existing(second::secondary_cidrs(machine), stored.second)?;
    Ok(config)
}

/// Refuses to join if a CIDR of the secondary IP family overlaps a host network. Routes into those CIDRs do
/// not count.
pub(super) fn refuse_second_overlap(machine: &MachineConfig) -> Result<(), Failure> {
    let mut host = host_networks(machine)?;
    let second = second::secondary_cidrs(machine);
    host.networks.retain(|network| !matches!(network, Network::Route(to, Some(_)) if second.iter().flatten().any(|range| range.contains(to))));
    Ok(second::refuse_overlap(second, machine.ranges.load_balancers, &host)?)
}

/// Chooses a new cluster's CIDRs. Calls `report` for each default that overlaps a host network.
pub(super) fn choose_initial(
    machine: &MachineConfig,
    mut report: impl FnMut(String),
) -> Result<PrimaryCidrs, Failure> {
    second::check_families(machine)?;
    let host = host_networks(machine)?;
    let mut explicit = explicit_cidrs(machine);
    explicit[2] = explicit[2].or(machine
        .ranges
        .services
        .addr()
        .is_ipv6()
        .then_some(choice::DEFAULT_LOAD_BALANCER_CIDR_V6));
    let ranges = choice::choose(explicit, &host)?;
    second::refuse_overlap(second::secondary_cidrs(machine), ranges[2], &host)?;
    for ((kind, range), explicit) in KINDS.iter().zip(ranges).zip(explicit) {
        if let (None, Some(network)) = (explicit, host.overlap(kind.default)) {
            report(format!("{} get {range}: {} overlaps this machine's {network}", kind.users, kind.default));
        }
    }
    Ok(ranges)
}

/// Returns the host's networks, excluding routes to pods when pod routing is managed externally.
pub(super) fn host_networks(machine: &MachineConfig) -> Result<HostNetwork, Failure> {
    let mut host = HostNetwork::read()?;
    host.networks.extend(crate::rootless::host_networks());
    let is_to_pods = |network: &Network| matches!(network, Network::Route(to, _) if machine.cluster_cidrs().iter().any(|range| range.contains(to)));
    host.networks.retain(|network| machine.cluster.pod_network != Mode::None || !is_to_pods(network));
    Ok(host)
}

pub(super) fn primary_cidrs(machine: &MachineConfig) -> PrimaryCidrs {
    [machine.ranges.services, machine.ranges.pods, machine.ranges.load_balancers]
}

fn with_primary_cidrs(
    machine: &MachineConfig,
    [services, pods, load_balancers]: PrimaryCidrs,
) -> MachineConfig {
    MachineConfig {
        ranges: ClusterCidrs { services, pods, load_balancers, ..machine.ranges },
        ..machine.clone()
    }
}

/// Returns the explicitly set CIDRs. A non-default value counts as explicit, because a library caller may set
/// the field directly.
fn explicit_cidrs(machine: &MachineConfig) -> [Option<IpNet>; 3] {
    let ranges = primary_cidrs(machine);
    std::array::from_fn(|n| {
        (machine.explicit.contains(KINDS[n].flag) || ranges[n] != KINDS[n].default).then_some(ranges[n])
    })
}
