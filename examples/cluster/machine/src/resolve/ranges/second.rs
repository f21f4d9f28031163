//! Validates the CIDRs of a dual-stack cluster's secondary IP family. Does no I/O.

use ipnet::IpNet;
use kube_node::internal::network::host::HostNetwork;

use super::CidrError;
use super::choice::overlap;
use crate::config::MachineConfig;
use crate::config::cidrs::{KINDS, SecondaryCidrs};

/// Rejects a new cluster whose pod and Service CIDRs have different IP families.
pub(super) fn check_families(machine: &MachineConfig) -> Result<(), CidrError> {
    let pod_families = machine.cluster_cidrs().into_iter().map(|range| range.addr().is_ipv4());
    let service_families = machine.service_cidrs().into_iter().map(|range| range.addr().is_ipv4());
    if pod_families.eq(service_families) {
        return Ok(());
    }

    Err(CidrError {
        problem: "--cluster-cidr and --service-cidr differ in their IP families".to_owned(),
        remedy: "give both the same ones, in the same order".to_owned(),
    })
}

/// Rejects secondary CIDRs that overlap each other, the load balancer CIDR or a host network.
pub(super) fn refuse_overlap(
    second: SecondaryCidrs,
    balancers: IpNet,
    host: &HostNetwork,
) -> Result<(), CidrError> {
    let mut taken = vec![balancers];
    for (flag, range) in KINDS.iter().zip(second).filter_map(|(kind, range)| Some((kind.flag, range?))) {
        let other = taken.iter().find(|other| overlap(range, **other)).map(ToString::to_string);
        if let Some(other) = other.or_else(|| Some(format!("this machine's {}", host.overlap(range)?))) {
            return Err(CidrError {
                problem: format!("--{flag} {range} overlaps {other}"),
                remedy: "choose another CIDR".to_owned(),
            });
        }

        taken.push(range);
    }
    Ok(())
}

/// Returns an existing cluster's secondary CIDRs. A cluster cannot gain an IP family, because Nodes keep
/// their pod CIDRs.
pub(super) fn resolve_existing(
    explicit: SecondaryCidrs,
    stored: SecondaryCidrs,
) -> Result<SecondaryCidrs, String> {
    for ((kind, explicit), stored) in KINDS.iter().zip(explicit).zip(stored) {
        let refusal = match (explicit, stored) {
            (Some(range), None) => format!("{range}: this cluster is single-stack, and stays so"),
            (Some(range), Some(stored_range)) if range.network() != stored_range.network() => {
                format!("{range}: this cluster's {} have addresses of {stored_range}", kind.users)
            }
            _ => continue,
        };
        return Err(format!("--{} {refusal}; leave the flag out", kind.flag));
    }

    Ok([explicit[0].or(stored[0]), explicit[1].or(stored[1])])
}
