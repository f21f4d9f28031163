//! The cluster's address ranges: chosen at the first start so that they miss the machine's networks, and kept from then on.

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
use choice::{KINDS, Ranges};
use stored::Stored;

pub(super) use choice::{conflicts, refuse_overlap};

/// A cluster's address ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct AddressRanges {
    /// The Service CIDR; its IP family is the primary one. Default: 10.96.0.0/12, or a free range if that overlaps a host network.
    pub services: IpNet,
    /// The pod CIDR. Default: 10.244.0.0/16, or a free range.
    pub pods: IpNet,
    /// The addresses of Services of type LoadBalancer. Default: 10.112.0.0/24, or a free range.
    pub load_balancers: IpNet,
    /// The Service CIDR of the secondary IP family, for dual stack.
    pub second_services: Option<IpNet>,
    /// The pod CIDR of the secondary IP family.
    pub second_pods: Option<IpNet>,
}

impl Default for AddressRanges {
    fn default() -> Self {
        let [services, pods, load_balancers] = KINDS.map(|kind| kind.default);
        Self { services, pods, load_balancers, second_services: None, second_pods: None }
    }
}

/// As a flag takes them.
pub(crate) fn comma_separated(ranges: &[IpNet]) -> String {
    ranges.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// The configuration with the ranges that are in force, and whether this is the cluster's first start. `store` is `None` where static pods have it.
pub(super) async fn settle(
    machine: &MachineConfig,
    store: Option<&dyn Store>,
    progress: &Progress,
) -> Result<(MachineConfig, bool), Failure> {
    let stored = Stored::read(machine, store).await?;
    let settled = match &stored {
        None => with(machine, first(machine, |line| progress.say(&format!("  {line}")))?),
        Some(stored) => kept(machine, stored)?,
    };
    json_file::write(&machine.data_dir.join(stored::FILE), &stored::Record::from(&settled))?;
    Ok((settled, stored.is_none()))
}

/// The configuration with the ranges of the data folder, if it has any.
pub(super) fn remembered(machine: &MachineConfig) -> Result<Option<MachineConfig>, Failure> {
    Stored::in_folder(&machine.data_dir)?.map(|stored| kept(machine, &stored)).transpose()
}

fn kept(machine: &MachineConfig, stored: &Stored) -> Result<MachineConfig, Failure> {
    let mut kept = with(machine, choice::keep(typed(machine), stored)?);
    [kept.ranges.second_services, kept.ranges.second_pods] =
        second::keep(second::of(machine), stored.second)?;
    Ok(kept)
}

/// Refuses to be a node where a range of the secondary IP family overlaps a network of this machine. Routes into the ranges are no obstacle.
pub(super) fn refuse_second_overlap(machine: &MachineConfig) -> Result<(), Failure> {
    let (mut host, second) = (networks(machine)?, second::of(machine));
    host.networks.retain(|network| !matches!(network, Network::Route(to, Some(_)) if second.iter().flatten().any(|range| range.contains(to))));
    Ok(second::refuse_overlap(second, machine.ranges.load_balancers, &host)?)
}

/// The ranges of a new cluster; `tell` hears of each default that does not fit.
pub(super) fn first(machine: &MachineConfig, mut tell: impl FnMut(String)) -> Result<Ranges, Failure> {
    second::check_families(machine)?;
    let (host, mut typed) = (networks(machine)?, typed(machine));
    typed[2] = typed[2].or(machine.ranges.services.addr().is_ipv6().then_some(choice::BALANCERS_6));
    let ranges = choice::choose(typed, &host)?;
    second::refuse_overlap(second::of(machine), ranges[2], &host)?;
    for ((kind, range), typed) in KINDS.iter().zip(ranges).zip(typed) {
        if let (None, Some(network)) = (typed, host.overlap(kind.default)) {
            tell(format!("{} get {range}: {} overlaps this machine's {network}", kind.users, kind.default));
        }
    }
    Ok(ranges)
}

/// The machine's networks, but for the routes to pods that are left to others.
pub(super) fn networks(machine: &MachineConfig) -> Result<HostNetwork, Failure> {
    let mut host = HostNetwork::read()?;
    let is_to_pods = |network: &Network| matches!(network, Network::Route(to, _) if machine.cluster_cidrs().iter().any(|range| range.contains(to)));
    host.networks.retain(|network| machine.cluster.pod_network != Mode::None || !is_to_pods(network));
    Ok(host)
}

pub(super) fn of(machine: &MachineConfig) -> Ranges {
    [machine.ranges.services, machine.ranges.pods, machine.ranges.load_balancers]
}

fn with(machine: &MachineConfig, [services, pods, load_balancers]: Ranges) -> MachineConfig {
    MachineConfig {
        ranges: AddressRanges { services, pods, load_balancers, ..machine.ranges },
        ..machine.clone()
    }
}

/// A program may have set a field itself.
fn typed(machine: &MachineConfig) -> [Option<IpNet>; 3] {
    let ranges = of(machine);
    std::array::from_fn(|n| {
        (machine.explicit.contains(KINDS[n].flag) || ranges[n] != KINDS[n].default).then_some(ranges[n])
    })
}
