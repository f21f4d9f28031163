//! Validates the CIDRs of a dual-stack cluster's secondary IP family. Does no I/O.

use ipnet::IpNet;
use kube_node::internal::network::host::HostNetwork;

use super::choice::overlap;
use super::error::{CidrChangeError, CidrError};
use crate::config::MachineConfig;
use crate::config::cidrs::{CidrKind, SecondaryCidrs};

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
    for kind in CidrKind::ALL {
        let Some(range) = second.get(kind) else { continue };

        if let Some(other) = taken.iter().find(|other| overlap(range, **other)) {
            return Err(overlap_error(kind.flag(), range, &other.to_string()));
        }
        if let Some(network) = host.overlap(range) {
            return Err(overlap_error(kind.flag(), range, &format!("this machine's {network}")));
        }
        taken.push(range);
    }
    Ok(())
}

fn overlap_error(flag: &str, range: IpNet, other: &str) -> CidrError {
    CidrError {
        problem: format!("--{flag} {range} overlaps {other}"),
        remedy: "choose another CIDR".to_owned(),
    }
}

/// Returns an existing cluster's secondary CIDRs. A cluster cannot gain an IP family, because Nodes keep
/// their pod CIDRs.
pub(super) fn resolve_existing(
    explicit: SecondaryCidrs,
    stored: SecondaryCidrs,
) -> Result<SecondaryCidrs, CidrChangeError> {
    for kind in CidrKind::ALL {
        let Some(range) = explicit.get(kind) else { continue };
        let flag = kind.flag();

        let Some(stored) = stored.get(kind) else {
            return Err(CidrChangeError::SingleStack { flag, range });
        };
        if stored.network() != range.network() {
            return Err(CidrChangeError::Moved { flag, users: kind.users(), range, stored });
        }
    }

    Ok(SecondaryCidrs {
        services: explicit.services.or(stored.services),
        pods: explicit.pods.or(stored.pods),
    })
}
