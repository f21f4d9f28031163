//! Performs one reconciliation of the routes between nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::{Ipv4Net, Ipv6Net};
use kube_node_seam::{Error, Result};

use super::health::HealthByNode;
use super::kernel::RtnetlinkClient;
use super::machine::MeshPeers;
use super::plan::pod_mtu;
use super::reconcile::{ETHERNET_MTU, Reconciler, SyncOutcome};
use super::rules::MeshNftTable;
use super::wireguard::{PrivateKey, WireGuardClient};
use super::{MeshConfig, MeshNode, Mode};
use crate::network::family::IpFamily;

/// The outcome of one route sync.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RouteSyncResult {
    /// The number of routes, neighbour entries and FDB entries that were added or changed.
    pub added: usize,
    /// The number of routes, neighbour entries and FDB entries that were removed.
    pub removed: usize,
    /// The IPv4 pod CIDRs that already have a route from another component, which was left unchanged.
    pub foreign: Vec<Ipv4Net>,
    /// The IPv6 pod CIDRs that already have a route from another component.
    pub foreign_ipv6: Vec<Ipv6Net>,
    /// The pod CIDRs that failed validation, each with the reason.
    pub refused: Vec<String>,
}

/// Programs the routes to pods on other nodes.
#[derive(Clone, Debug)]
pub struct Router {
    config: Arc<MeshConfig>,
    tables: Arc<NftTables>,
}

/// The state of the mesh's nftables table in each IP family.
#[derive(Debug, Default)]
struct NftTables {
    ipv4: MeshNftTable,
    ipv6: MeshNftTable,
}

impl NftTables {
    fn get(&self, family: IpFamily) -> &MeshNftTable {
        match family {
            IpFamily::V4 => &self.ipv4,
            IpFamily::V6 => &self.ipv6,
        }
    }
}

impl Router {
    /// Creates a router. Nothing is changed until [`apply`](Self::apply) is called.
    ///
    /// # Errors
    /// Returns [`Error::Invalid`] if the configuration is invalid.
    pub fn new(config: MeshConfig) -> Result<Self> {
        config.validate()?;
        Ok(Self { config: Arc::new(config), tables: Arc::default() })
    }

    /// Reconciles the IPv4 routes to the pods of exactly these nodes, which must include the local node under
    /// its name. Idempotent. Probes and the exchange of WireGuard keys need a [`Mesh`](super::Mesh).
    ///
    /// # Errors
    /// Returns the first kernel error. All other changes are still applied.
    pub async fn apply(&self, machines: &BTreeMap<String, MeshNode>) -> Result<RouteSyncResult> {
        let peers = machines.iter().map(|(name, machine)| (name.clone(), machine.into()));
        let outcome = self.apply_family(IpFamily::V4, peers.collect(), HealthByNode::new()).await?;
        match outcome.failure {
            Some(error) => Err(error),
            None => Ok(outcome.result),
        }
    }

    pub(super) async fn apply_family(
        &self,
        family: IpFamily,
        peers: MeshPeers,
        health: HealthByNode,
    ) -> Result<SyncOutcome> {
        self.run_blocking(family, move |config, table| {
            Reconciler::open(config, family, table)?.run(&peers, health)
        })
        .await
    }

    /// Checks that the kernel supports the configured mode, and loads its module if necessary.
    ///
    /// # Errors
    /// Fails for [`Mode::WireGuard`] on a kernel without WireGuard.
    pub fn check_kernel(&self) -> Result<()> {
        match self.config.mode {
            Mode::WireGuard => WireGuardClient::open(self.config.host_netns.as_deref()).map(drop),
            _ => Ok(()),
        }
    }

    /// Removes all mesh routes, tunnels, rules and keys, including those created by earlier processes.
    ///
    /// # Errors
    /// Fails if the kernel rejects a change.
    pub async fn cleanup(&self) -> Result<()> {
        for family in IpFamily::BOTH {
            self.run_blocking(family, move |config, table| {
                // Without nodes, a sync removes every route and tunnel.
                let outcome =
                    Reconciler::open(config, family, table)?.run(&MeshPeers::new(), HealthByNode::new())?;
                match outcome.failure {
                    Some(error) => Err(error),
                    None => table.remove(config, family),
                }
            })
            .await?;
        }
        if let Some(dir) = &self.config.state_dir {
            PrivateKey::remove(dir)?;
        }
        Ok(())
    }

    /// Runs a blocking netlink operation on tokio's blocking thread pool.
    async fn run_blocking<T: Send + 'static>(
        &self,
        family: IpFamily,
        task: impl FnOnce(&MeshConfig, &MeshNftTable) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let Self { config, tables } = self.clone();
        let done = tokio::task::spawn_blocking(move || task(&config, tables.get(family))).await;
        done.map_err(|error| Error::Failed(format!("update the routes between nodes: {error}")))?
    }

    /// Returns the pod MTU, in bytes, that fits every path from the node with this address to other nodes.
    ///
    /// # Errors
    /// Fails if the netlink query fails.
    pub fn pod_mtu(&self, address: IpAddr) -> Result<u32> {
        if address.is_loopback() || self.config.mode == Mode::None {
            return Ok(ETHERNET_MTU);
        }
        let family = IpFamily::from_address(address);
        let link = RtnetlinkClient::open(self.config.host_netns.as_deref(), family)?.mtu_at(address)?;
        Ok(pod_mtu(self.config.mode, family, link.unwrap_or(ETHERNET_MTU)))
    }
}
