//! One reconciliation of the routes between nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use kube_node_seam::{Error, Result};

use super::entry::{Entry, Step, Tunnel, difference};
use super::kernel::{Found, Kernel};
use super::machine::Peers;
use super::plan::{Way, plan, pod_mtu};
use super::rules::{Table, rules};
use super::{Machine, MeshConfig, Mode};
use crate::network::family::Family;

/// The largest packet of an Ethernet.
const ETHERNET: u32 = 1500;

/// What was done, and what was left.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Applied {
    /// Routes, neighbours and forwarding entries that were made or changed.
    pub added: usize,
    /// Those that were removed.
    pub removed: usize,
    /// IPv4 pod ranges to which somebody else's route leads, which was left as it is.
    pub foreign: Vec<Ipv4Net>,
    /// IPv6 pod ranges to which somebody else's route leads.
    pub foreign_ipv6: Vec<Ipv6Net>,
    /// Pod ranges that nodes claim without being believed, each with its reason.
    pub refused: Vec<String>,
}

/// Makes routes to the pods of other nodes.
#[derive(Clone, Debug)]
pub struct Router {
    config: Arc<MeshConfig>,
    /// One for each IP family.
    tables: Arc<[Table; 2]>,
}

impl Router {
    /// A router that changes nothing before [`apply`](Self::apply).
    ///
    /// # Errors
    /// [`Error::Invalid`] for the configuration.
    pub fn new(config: MeshConfig) -> Result<Self> {
        config.validate()?;
        Ok(Self { config: Arc::new(config), tables: Arc::default() })
    }

    /// Sees to it that exactly these machines' pods are reached over IPv4; this one is among them, by its node's name. Applying the same again
    /// changes nothing.
    ///
    /// # Errors
    /// The first thing that the kernel refused; all others have been done.
    pub async fn apply(&self, machines: &BTreeMap<String, Machine>) -> Result<Applied> {
        let peers = machines.iter().map(|(name, machine)| (name.clone(), machine.into()));
        self.apply_family(Family::V4, peers.collect()).await
    }

    pub(super) async fn apply_family(&self, family: Family, peers: Peers) -> Result<Applied> {
        self.with_kernel(family, move |config, table| bring_about(config, family, table, &peers)).await
    }

    /// Removes everything that was made here, by earlier processes too.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn cleanup(&self) -> Result<()> {
        for family in Family::BOTH {
            let remove = move |config: &MeshConfig, table: &Table| {
                bring_about(config, family, table, &Peers::new())?;
                table.remove(config, family)
            };
            self.with_kernel(family, remove).await?;
        }
        Ok(())
    }

    /// Does something that waits for the kernel where that holds nobody up.
    async fn with_kernel<T: Send + 'static>(
        &self,
        family: Family,
        act: impl FnOnce(&MeshConfig, &Table) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let Self { config, tables } = self.clone();
        let done = tokio::task::spawn_blocking(move || act(&config, &tables[family as usize])).await;
        done.map_err(|error| Error::Failed(format!("update the routes between nodes: {error}")))?
    }

    /// The largest packet that pods of the machine with this address may send, in bytes, so that it fits every way to other machines.
    ///
    /// # Errors
    /// When the kernel cannot be asked.
    pub fn pod_mtu(&self, address: IpAddr) -> Result<u32> {
        if address.is_loopback() || self.config.mode == Mode::None {
            return Ok(ETHERNET);
        }
        let family = Family::of(address);
        let link = Kernel::open(self.config.host_netns.as_deref(), family)?.mtu_at(address)?;
        Ok(pod_mtu(self.config.mode, family, link.unwrap_or(ETHERNET)))
    }
}

fn bring_about(config: &MeshConfig, family: Family, table: &Table, machines: &Peers) -> Result<Applied> {
    let kernel = Kernel::open(config.host_netns.as_deref(), family)?;
    let own = machines.get(&config.node_name).map(|own| kernel.mtu_at(own.address)).transpose()?;
    let mut pipes = BTreeMap::new();
    let way = |address| match kernel.way(address) {
        Way::Link(link) if *pipes.entry(link).or_insert_with(|| kernel.is_pipe(link)) => Way::Pipe(link),
        way => way,
    };
    let plan = plan(config, machines, own.flatten().unwrap_or(ETHERNET), way);
    // The rules first, as a tunnel is no good without. And without its tunnel a machine still has its direct ways.
    let ruled = table.apply(config, family, rules(config, machines, plan.tunnel.is_some()));
    let settled = ruled.and_then(|()| settle(&kernel, &config.tunnel_name(family), plan.tunnel.as_ref()));
    let (tunnel, mut failure) = match settled {
        Ok(tunnel) => (tunnel, None),
        Err(error) => (None, Some(error)),
    };
    let mut applied = Applied { refused: plan.refused, ..Applied::default() };
    let wanted = plan.entries.iter().filter_map(Entry::range).collect();
    let (present, foreign) = kernel.entries(tunnel, &wanted)?;
    for step in difference(&plan.entries, &present) {
        match (kernel.take(step, tunnel, &foreign), step) {
            (Ok(false), Step::Remove(_)) => applied.removed += 1,
            (Ok(false), _) => applied.added += 1,
            (Ok(true), _) => match step.range() {
                Some(IpNet::V4(range)) => applied.foreign.push(range),
                Some(IpNet::V6(range)) => applied.foreign_ipv6.push(range),
                None => {}
            },
            (Err(error), _) => _ = failure.get_or_insert(error),
        }
    }
    failure.map_or(Ok(applied), Err)
}

/// Makes, keeps, replaces or removes the tunnel's interface; its number, if there is to be one.
fn settle(kernel: &Kernel, name: &str, wanted: Option<&Tunnel>) -> Result<Option<u32>> {
    match (kernel.find(name)?, wanted) {
        (Found::Tunnel(index, found), Some(wanted)) if found == *wanted => return Ok(Some(index)),
        (Found::Tunnel(index, _), _) => kernel.remove(index)?,
        (Found::Foreign, Some(_)) => {
            return Err(Error::Conflict(format!(
                "interface {name} already exists and is not a VXLAN interface"
            )));
        }
        (Found::Foreign, None) | (Found::Nothing, _) => {}
    }
    wanted.map(|tunnel| kernel.make(name, tunnel)).transpose()
}
