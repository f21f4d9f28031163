//! This machine's node, with the defaults that come from the host filled in.

use std::net::IpAddr;
use std::path::PathBuf;

use ipnet::IpNet;
use kube_cluster_programs::host;

use super::neighbors::Neighbors;
use super::privileges::is_network_admin;
use crate::config::{MachineConfig, ResolvedCidrs, RuntimeKind};
use crate::state::volume_dirs::VolumeDirs;

/// The node's name, runtime and addresses. Facts that change while it runs are methods, which ask the host.
#[derive(Clone, Debug)]
pub(crate) struct LocalNode {
    pub(crate) data_dir: PathBuf,
    pub(crate) volume_dirs: VolumeDirs,
    pub(crate) name: String,
    pub(crate) runtime: RuntimeKind,
    /// Whether pods get files and volumes. They do with the fake runtime too, if a decorator has replaced it.
    pub(crate) has_pod_files: bool,
    /// The primary node IP.
    pub(crate) ip: IpAddr,
    configured_second_ip: Option<IpAddr>,
    /// The cluster's CIDRs, which decide the node's IP families.
    pub(crate) ranges: ResolvedCidrs,
}

impl LocalNode {
    /// Asks the host for the values that `config` leaves open.
    pub(crate) fn detect(config: &MachineConfig) -> Self {
        let runtime = config.runtime_kind();
        let has_pod_files = match &config.backends.opened_runtime {
            Some(opened) => !opened.is_simulated,
            None => runtime != RuntimeKind::Fake,
        };

        Self {
            data_dir: config.data_dir.clone(),
            volume_dirs: VolumeDirs::of(config),
            name: config.node_name(),
            runtime,
            has_pod_files,
            ip: config.node_ip(),
            configured_second_ip: config.node.ips.get(1).copied(),
            ranges: config.cidrs(),
        }
    }

    /// Returns the node IPs, primary first. The second is detected at each call, because the host may get an
    /// address of that family at any time.
    pub(crate) fn ips(&self) -> Vec<IpAddr> {
        match self.configured_second_ip.or_else(|| self.detect_second_ip()) {
            Some(second) if second.is_ipv4() != self.ip.is_ipv4() => vec![self.ip, second],
            _ => vec![self.ip],
        }
    }

    /// Returns the host's address in the secondary IP family of a dual-stack cluster.
    fn detect_second_ip(&self) -> Option<IpAddr> {
        match self.ranges.second_services? {
            IpNet::V4(_) => Some(host::find_node_ip()).filter(|address| !address.is_loopback()),
            IpNet::V6(_) => host::find_node_ipv6(),
        }
    }

    /// Whether the node IP is in the primary IP family, so that pods can reach it through a Service of that family.
    pub(crate) fn ip_is_primary(&self) -> bool {
        self.ip.is_ipv4() == self.ranges.services.addr().is_ipv4()
    }

    /// Whether the node runs real containers rather than simulated ones.
    pub(crate) fn runs_pods(&self) -> bool {
        host::is_root() && self.runtime != RuntimeKind::Fake
    }

    /// Whether the nftables tables are this node's. All clusters of a network namespace share their names, so a
    /// simulated node leaves them to a real one.
    pub(crate) fn owns_nftables(&self) -> bool {
        is_network_admin() && (self.runs_pods() || Neighbors::find(&self.data_dir).real_cluster().is_none())
    }

    /// Returns the static pod manifest directory.
    pub(crate) fn manifests(&self) -> PathBuf {
        self.data_dir.join("manifests")
    }
}
