//! One reconciliation of the routes between nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::Ipv4Net;
use kube_node_seam::{Error, Result};

use super::entry::{Entry, Step, Tunnel, difference};
use super::kernel::{Found, Kernel};
use super::plan::{Way, plan, pod_mtu};
use super::rules::{Table, rules};
use super::{Machine, MeshConfig, Mode};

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
    /// Pod ranges to which somebody else's route leads, which was left as it is.
    pub foreign: Vec<Ipv4Net>,
    /// Pod ranges that nodes claim without being believed, each with its reason.
    pub refused: Vec<String>,
}

/// Makes routes to the pods of other nodes.
#[derive(Clone, Debug)]
pub struct Router {
    config: Arc<MeshConfig>,
    table: Arc<Table>,
}

impl Router {
    /// A router that changes nothing before [`apply`](Self::apply).
    ///
    /// # Errors
    /// [`Error::Invalid`] for the configuration.
    pub fn new(config: MeshConfig) -> Result<Self> {
        config.validate()?;
        Ok(Self { config: Arc::new(config), table: Arc::default() })
    }

    /// Sees to it that exactly these machines' pods are reached; this one is among them, by its node's name. Applying the same again
    /// changes nothing.
    ///
    /// # Errors
    /// The first thing that the kernel refused; all others have been done.
    pub async fn apply(&self, machines: &BTreeMap<String, Machine>) -> Result<Applied> {
        let machines = machines.clone();
        self.with_kernel(move |config, table| bring_about(config, table, &machines)).await
    }

    /// Removes everything that was made here, by earlier processes too.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn cleanup(&self) -> Result<()> {
        self.with_kernel(|config, table| {
            bring_about(config, table, &BTreeMap::new())?;
            table.remove(config)
        })
        .await
    }

    /// Does something that waits for the kernel where that holds nobody up.
    async fn with_kernel<T: Send + 'static>(
        &self,
        act: impl FnOnce(&MeshConfig, &Table) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let Self { config, table } = self.clone();
        let done = tokio::task::spawn_blocking(move || act(&config, &table)).await;
        done.map_err(|error| Error::Failed(format!("update the routes between nodes: {error}")))?
    }

    /// The largest packet that pods of the machine with this address may send, in bytes, so that it fits every way to other machines.
    ///
    /// # Errors
    /// When the kernel cannot be asked.
    pub fn pod_mtu(&self, address: IpAddr) -> Result<u32> {
        let link = match address {
            IpAddr::V4(address) if !address.is_loopback() && self.config.mode != Mode::None => {
                Kernel::open(self.config.host_netns.as_deref())?.mtu_at(address)?
            }
            _ => return Ok(ETHERNET),
        };
        Ok(pod_mtu(self.config.mode, link.unwrap_or(ETHERNET)))
    }
}

fn bring_about(config: &MeshConfig, table: &Table, machines: &BTreeMap<String, Machine>) -> Result<Applied> {
    let kernel = Kernel::open(config.host_netns.as_deref())?;
    let own = machines.get(&config.node_name).map(|own| kernel.mtu_at(own.address)).transpose()?;
    let mut pipes = BTreeMap::new();
    let way = |address| match kernel.way(address) {
        Way::Link(link) if *pipes.entry(link).or_insert_with(|| kernel.is_pipe(link)) => Way::Pipe(link),
        way => way,
    };
    let plan = plan(config, machines, own.flatten().unwrap_or(ETHERNET), way);
    // The rules first, as a tunnel is no good without. And without its tunnel a machine still has its direct ways.
    let ruled = table.apply(config, rules(config, machines, plan.tunnel.is_some()));
    let settled = ruled.and_then(|()| settle(&kernel, &config.interface, plan.tunnel.as_ref()));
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
            (Ok(true), _) => applied.foreign.extend(step.range()),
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
