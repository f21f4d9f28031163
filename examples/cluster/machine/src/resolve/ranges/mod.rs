//! The cluster's CIDRs. They are chosen at the first start to avoid the host's networks, and persisted from
//! then on.

mod choice;
mod error;
mod second;
#[cfg(test)]
mod tests;

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::json_file;
use kube_cluster_programs::progress::Progress;
use kube_node::internal::network::host::Network;
use kube_store::Store;

use crate::config::cidrs::{CidrKind, DEFAULT_CIDRS, PrimaryCidrs, SecondaryCidrs};
use crate::config::{MachineConfig, ResolvedCidrs};
use crate::host::addresses::host_networks;
use crate::state::stored_cidrs::{self, RangesFile, StoredCidrs};

pub(crate) use choice::{conflicts, refuse_overlap};
pub(crate) use error::CidrError;

/// The result of [`resolve_and_save`].
pub(crate) struct CidrResolution {
    /// The machine's configuration with the effective CIDRs.
    pub(crate) config: MachineConfig,
    /// Whether the cluster has never run, so that its CIDRs have just been chosen.
    pub(crate) is_first_start: bool,
}

/// Resolves and saves the effective CIDRs. `store` is `None` if the store runs as a static pod.
pub(crate) async fn resolve_and_save(
    machine: &MachineConfig,
    store: Option<&dyn Store>,
    progress: &Progress,
) -> Result<CidrResolution, Failure> {
    let stored = StoredCidrs::read(machine, store).await?;
    let settled = match &stored {
        None => {
            with_primary_cidrs(machine, choose_initial(machine, |line| progress.say(&format!("  {line}")))?)
        }
        Some(stored) => apply_stored(machine, stored)?,
    };

    json_file::write(&machine.data_dir.join(stored_cidrs::FILE), &RangesFile::from(&settled))?;
    Ok(CidrResolution { config: settled, is_first_start: stored.is_none() })
}

/// Returns the configuration with the CIDRs saved in the data directory, if there are any.
pub(crate) fn load_saved(machine: &MachineConfig) -> Result<Option<MachineConfig>, Failure> {
    StoredCidrs::from_data_dir(&machine.data_dir)?.map(|stored| apply_stored(machine, &stored)).transpose()
}

fn apply_stored(machine: &MachineConfig, stored: &StoredCidrs) -> Result<MachineConfig, Failure> {
    let primary =
        choice::resolve_existing(machine.ranges.primary(), stored).with_kind(ErrorKind::InvalidConfig)?;
    let secondary = second::resolve_existing(machine.cidrs().secondary(), stored.second)
        .with_kind(ErrorKind::InvalidConfig)?;

    let config = with_primary_cidrs(machine, primary);
    let ranges =
        ResolvedCidrs { second_services: secondary.services, second_pods: secondary.pods, ..config.cidrs() };
    Ok(MachineConfig { ranges: ranges.into(), ..config })
}

/// Refuses to join if a CIDR of the secondary IP family overlaps a host network. Routes into those CIDRs do
/// not count.
pub(crate) fn refuse_second_overlap(machine: &MachineConfig) -> Result<(), Failure> {
    let mut host = host_networks(&machine.cidrs(), machine.settings().pod_network)?;
    let second = machine.cidrs().secondary();
    host.networks.retain(|network| !is_route_into(network, &second));
    second::refuse_overlap(second, machine.cidrs().load_balancers, &host).with_kind(ErrorKind::InvalidConfig)
}

/// Whether `network` is a route via a gateway, to a destination within one of `ranges`.
fn is_route_into(network: &Network, ranges: &SecondaryCidrs) -> bool {
    let Network::Route(destination, Some(_gateway)) = network else { return false };
    CidrKind::ALL.into_iter().filter_map(|kind| ranges.get(kind)).any(|range| range.contains(destination))
}

/// Chooses a new cluster's CIDRs. Calls `report` for each default that overlaps a host network.
pub(crate) fn choose_initial(
    machine: &MachineConfig,
    mut report: impl FnMut(String),
) -> Result<PrimaryCidrs, Failure> {
    second::check_families(machine).with_kind(ErrorKind::InvalidConfig)?;
    let host = host_networks(&machine.cidrs(), machine.settings().pod_network)?;

    // The defaults and their fallbacks are IPv4, so an IPv6 cluster gets its load balancer CIDR as if it were set.
    let mut requested = machine.ranges.clone();
    if requested.load_balancers.is_none() && machine.cidrs().services.addr().is_ipv6() {
        requested.load_balancers = Some(choice::DEFAULT_LOAD_BALANCER_CIDR_V6);
    }
    let explicit = requested.primary();

    let ranges = choice::choose(explicit, &host).with_kind(ErrorKind::InvalidConfig)?;
    second::refuse_overlap(machine.cidrs().secondary(), ranges.load_balancers, &host)
        .with_kind(ErrorKind::InvalidConfig)?;

    for kind in CidrKind::ALL {
        let default = DEFAULT_CIDRS[kind];
        if explicit[kind].is_none()
            && let Some(network) = host.overlap(default)
        {
            let range = ranges[kind];
            report(format!("{} get {range}: {default} overlaps this machine's {network}", kind.users()));
        }
    }
    Ok(ranges)
}

/// Returns the configuration with these CIDRs for the primary IP family.
pub(crate) fn with_primary_cidrs(machine: &MachineConfig, primary: PrimaryCidrs) -> MachineConfig {
    let PrimaryCidrs { services, pods, load_balancers } = primary;
    MachineConfig {
        ranges: ResolvedCidrs { services, pods, load_balancers, ..machine.cidrs() }.into(),
        ..machine.clone()
    }
}
