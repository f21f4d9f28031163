//! Fits a cluster to the host, which its nodes do not see.

use std::path::Path;

use kube_cluster_compose::Failure;

use super::ClusterSpec;
use crate::config::MachineConfig;
use crate::config::cidrs::{CidrKind, DEFAULT_CIDRS};
use crate::host::addresses::host_networks;
use crate::host::preflight::disk;
use crate::resolve::ranges;

/// Replaces the default ranges that overlap a network of the host.
pub(super) fn choose_ranges(spec: &mut ClusterSpec) -> Result<(), Failure> {
    let machine = spec.first_machine()?;
    let configured = machine.ranges.primary();

    // A range that the user has set is kept even if it overlaps, and the cluster's status then names it. Such a range
    // makes the choice fail, so the others are then chosen as if none were set.
    let choice = ranges::choose_initial(&machine, drop)
        .or_else(|_| ranges::choose_initial(&MachineConfig::new("/"), drop));
    let chosen = match choice {
        Ok(chosen) => chosen,
        Err(error) => {
            tracing::debug!(%error, "failed to choose free ranges, so the cluster keeps the defaults");
            return Ok(());
        }
    };

    for kind in CidrKind::ALL {
        let field = match kind {
            CidrKind::Services => &mut spec.service_cidr,
            CidrKind::Pods => &mut spec.pod_cidr,
            CidrKind::LoadBalancers => &mut spec.load_balancer_cidr,
        };
        if configured[kind].is_none() && chosen[kind] != DEFAULT_CIDRS[kind] {
            *field = Some(chosen[kind]);
        }
    }
    Ok(())
}

/// Describes the host's networks that the cluster's ranges hide from its pods.
pub(super) fn hidden_networks(spec: &ClusterSpec) -> Result<Vec<String>, Failure> {
    let machine = spec.first_machine()?;
    let host = host_networks(&machine.cidrs(), machine.settings().pod_network)?;

    let conflicts = ranges::conflicts(machine.cidrs().primary(), &host).into_iter();
    Ok(conflicts
        .map(|it| format!("{it}, which pods cannot reach: create the cluster with other ranges"))
        .collect())
}

/// Returns the probable cause of a first start's failure. The node's own error names a path that only it has.
pub(super) fn unsupported_file_system(dir: &Path) -> Option<Failure> {
    let name = disk::unsupported_file_system(dir)?;
    let remedy = "set --clusters-dir or KUBE_CLUSTERS_DIR to a directory on another file system";
    Some(format!("{} is on {name}, where containers cannot run: {remedy}", dir.display()).into())
}
