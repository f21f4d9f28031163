//! The ranges of a dual-stack cluster's secondary IP family. Pure.

use ipnet::IpNet;
use kube_node::network::host::HostNetwork;

use super::choice::{KINDS, overlap};
use crate::MachineConfig;

/// For Services and pods.
pub(super) type Second = [Option<IpNet>; 2];

pub(super) fn of(machine: &MachineConfig) -> Second {
    [machine.ranges.second_services, machine.ranges.second_pods]
}

/// Refuses a new cluster whose pods and Services differ in their IP families.
pub(super) fn check_families(machine: &MachineConfig) -> Result<(), String> {
    let families = |ranges: Vec<IpNet>| Vec::from_iter(ranges.iter().map(|range| range.addr().is_ipv4()));
    match families(machine.cluster_cidrs()) == families(machine.service_cidrs()) {
        true => Ok(()),
        false => Err("--cluster-cidr and --service-cidr differ in their IP families: give both the same ones, in the same order".into()),
    }
}

/// Refuses ranges that overlap each other, that of load `balancers` or a network of the machine.
pub(super) fn refuse_overlap(second: Second, balancers: IpNet, host: &HostNetwork) -> Result<(), String> {
    let mut taken = vec![balancers];
    for (flag, range) in KINDS.iter().zip(second).filter_map(|(kind, range)| Some((kind.flag, range?))) {
        let other = taken.iter().find(|other| overlap(range, **other)).map(ToString::to_string);
        if let Some(other) = other.or_else(|| Some(format!("this machine's {}", host.overlap(range)?))) {
            return Err(format!("--{flag} {range} overlaps {other}: choose another CIDR"));
        }
        taken.push(range);
    }
    Ok(())
}

/// The ranges of a cluster that exists. Nodes keep their pod CIDRs, so it gains no family.
pub(super) fn keep(typed: Second, stored: Second) -> Result<Second, String> {
    for ((kind, typed), stored) in KINDS.iter().zip(typed).zip(stored) {
        let refusal = match (typed, stored) {
            (Some(range), None) => format!("{range}: this cluster is single-stack, and stays so"),
            (Some(range), Some(known)) if range.network() != known.network() => {
                format!("{range}: this cluster's {} have addresses of {known}", kind.users)
            }
            _ => continue,
        };
        return Err(format!("--{} {refusal}; leave the flag out", kind.flag));
    }
    Ok([typed[0].or(stored[0]), typed[1].or(stored[1])])
}
