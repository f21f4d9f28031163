//! The cluster's address ranges: chosen at the first start so that they miss the machine's networks, and kept from then on.

mod choice;
mod second;
mod stored;
#[cfg(test)]
mod tests;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use ipnet::IpNet;
use kube_cluster_compose::Failure;
use kube_cluster_programs::json_file;
use kube_cluster_programs::progress::Progress;
use kube_node::network::host::{HostNetwork, Network};
use kube_node::network::mesh::Mode;
use kube_store::Store;

use super::Flags;
use choice::{KINDS, Ranges};
use stored::Stored;

pub(super) use choice::{conflicts, refuse_overlap};

/// Which of the flags for ranges were typed; the others only have their defaults.
#[derive(Clone, Copy, Debug, Default)]
pub struct TypedRanges([bool; 3]);

impl FromArgMatches for TypedRanges {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_typed =
            |flag: &str| matches.value_source(&flag.replace('-', "_")) == Some(ValueSource::CommandLine);
        Ok(Self(KINDS.map(|kind| is_typed(kind.flag))))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for TypedRanges {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

/// The flags with the ranges that are in force, and whether this is the cluster's first start. `store` is `None` where static pods have it.
pub(super) async fn settle(
    flags: &Flags,
    store: Option<&dyn Store>,
    progress: &Progress,
) -> Result<(Flags, bool), Failure> {
    let stored = Stored::read(&flags.data_dir, store).await?;
    let settled = match &stored {
        None => with(flags, first(flags, |line| progress.say(&format!("  {line}")))?),
        Some(stored) => kept(flags, stored)?,
    };
    json_file::write(&flags.data_dir.join(stored::FILE), &stored::Record::from(&settled))?;
    Ok((settled, stored.is_none()))
}

/// The flags with the ranges of the data folder, if it has any.
pub(super) fn remembered(flags: &Flags) -> Result<Option<Flags>, Failure> {
    Stored::in_folder(&flags.data_dir)?.map(|stored| kept(flags, &stored)).transpose()
}

fn kept(flags: &Flags, stored: &Stored) -> Result<Flags, Failure> {
    let mut kept = with(flags, choice::keep(typed(flags), stored)?);
    [kept.second_family.service_cidr, kept.second_family.cluster_cidr] =
        second::keep(second::of(flags), stored.second)?;
    Ok(kept)
}

/// Refuses to be a node where a range of the secondary IP family overlaps a network of this machine. Routes into the ranges are no obstacle.
pub(super) fn refuse_second_overlap(flags: &Flags) -> Result<(), Failure> {
    let (mut host, second) = (networks(flags)?, second::of(flags));
    host.networks.retain(|network| !matches!(network, Network::Route(to, Some(_)) if second.iter().flatten().any(|range| range.contains(to))));
    Ok(second::refuse_overlap(second, flags.load_balancer_cidr, &host)?)
}

/// The ranges of a new cluster; `tell` hears of each default that does not fit.
pub(super) fn first(flags: &Flags, mut tell: impl FnMut(String)) -> Result<Ranges, Failure> {
    second::check_families(flags)?;
    let (host, mut typed) = (networks(flags)?, typed(flags));
    typed[2] = typed[2].or(flags.service_cidr.addr().is_ipv6().then_some(choice::BALANCERS_6));
    let ranges = choice::choose(typed, &host)?;
    second::refuse_overlap(second::of(flags), ranges[2], &host)?;
    for ((kind, range), typed) in KINDS.iter().zip(ranges).zip(typed) {
        if let (None, Some(network)) = (typed, host.overlap(kind.default)) {
            tell(format!("{} get {range}: {} overlaps this machine's {network}", kind.users, kind.default));
        }
    }
    Ok(ranges)
}

/// The machine's networks, but for the routes to pods that are left to others.
pub(super) fn networks(flags: &Flags) -> Result<HostNetwork, Failure> {
    let mut host = HostNetwork::read()?;
    let is_to_pods = |network: &Network| matches!(network, Network::Route(to, _) if flags.cluster_cidrs().iter().any(|range| range.contains(to)));
    host.networks.retain(|network| flags.pod_network != Mode::None || !is_to_pods(network));
    Ok(host)
}

pub(super) fn of(flags: &Flags) -> Ranges {
    [flags.service_cidr, flags.cluster_cidr, flags.load_balancer_cidr]
}

fn with(flags: &Flags, [service_cidr, cluster_cidr, load_balancer_cidr]: Ranges) -> Flags {
    Flags { service_cidr, cluster_cidr, load_balancer_cidr, ..flags.clone() }
}

/// A program may have set a field itself.
fn typed(flags: &Flags) -> [Option<IpNet>; 3] {
    let ranges = of(flags);
    std::array::from_fn(|n| (flags.typed_ranges.0[n] || ranges[n] != KINDS[n].default).then_some(ranges[n]))
}
