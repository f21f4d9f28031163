//! The seam's methods.

mod audit;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use ipnet::IpNet;
use kube_node_seam::{Error, Result};
use kube_node_seam::{NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork, SandboxId};
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::config::NetworkConfig;
use super::family::Family;
use super::filter::{self, Content};
use super::lease::Leases;
use super::link::{Cable, Host, HostEnd};
use super::undo::Changes;

/// The built-in pod network; see [the module's documentation](super).
#[derive(Debug)]
pub struct RoutedNetwork {
    inner: Arc<Inner>,
    /// Runs from the first `configure` on.
    audit: OnceLock<AbortOnDropHandle<()>>,
}

// Only its own audit shares the state, and that ends with it.
impl std::panic::UnwindSafe for RoutedNetwork {}

#[derive(Debug)]
struct Inner {
    config: NetworkConfig,
    host: Host,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    leases: Leases,
    /// Sandboxes that have an address and not yet a veth pair.
    adding: BTreeSet<String>,
    ranges: Vec<IpNet>,
    /// What the tables in the kernel say, as far as that is known.
    applied: BTreeMap<Family, Content>,
}

impl RoutedNetwork {
    /// Reads the leases; changes nothing in the kernel before [`configure`](NetworkPlugin::configure).
    ///
    /// # Errors
    /// When the configuration is invalid or the leases cannot be read.
    pub fn open(config: NetworkConfig) -> Result<Self> {
        config.validate()?;
        let dir = config.state_dir.join("leases");
        let leases = Leases::open(&dir).map_err(Error::io(format!("read {}", dir.display())))?;
        let host = Host { netns: config.host_netns.clone() };
        let state = State { leases, adding: BTreeSet::new(), ranges: Vec::new(), applied: BTreeMap::new() };
        Ok(Self { inner: Arc::new(Inner { config, host, state: Mutex::new(state) }), audit: OnceLock::new() })
    }

    /// Whether a sandbox has an address, from this process or an earlier one.
    pub async fn has_pods(&self) -> bool {
        self.inner.state.lock().await.leases.iter().next().is_some()
    }

    /// Whether there is something for [`cleanup`](Self::cleanup) to take back.
    #[must_use]
    pub fn has_changed_host(&self) -> bool {
        Changes::exist(&self.inner.config.state_dir)
    }

    /// Takes back what was changed on the host, by earlier processes too: the table, the routes of the node's ranges, and forwarding if it
    /// was off. Pods must be gone.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn cleanup(&self) -> Result<()> {
        let mut state = self.inner.state.lock().await;
        (state.ranges, state.applied) = (Vec::new(), BTreeMap::new());
        let (name, dir) = (self.inner.config.name.clone(), self.inner.config.state_dir.clone());
        self.inner
            .on_host(move |host| {
                Family::BOTH.into_iter().try_for_each(|family| filter::remove(host, family, &name))?;
                Changes::undo(&dir, host)
            })
            .await
    }
}

#[async_trait]
impl NetworkPlugin for RoutedNetwork {
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()> {
        let ranges: Vec<_> = pod_cidrs.iter().map(IpNet::trunc).collect();
        ranges.iter().try_for_each(|range| self.inner.check_range(range))?;
        let mut state = self.inner.state.lock().await;
        let (wanted, dir) = (ranges.clone(), self.inner.config.state_dir.clone());
        self.inner.on_host(move |host| Changes::note(&dir, host, &wanted)).await?;
        state.ranges = ranges;
        self.audit
            .get_or_init(|| AbortOnDropHandle::new(tokio::spawn(audit::run(Arc::downgrade(&self.inner)))));
        self.inner.reclaim(&mut state).await?;
        self.inner.apply(&mut state).await?;
        let dir = self.inner.config.state_dir.clone();
        if let Err(error) = self.inner.on_host(move |host| Changes::lengthen_close_wait(&dir, host)).await {
            tracing::warn!(%error, "failed to raise conntrack's CLOSE_WAIT timeout");
        }
        self.inner.restore_host(&state).await
    }

    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
        let (mut addresses, primary) = self.inner.reserve(pod).await?;
        let host_interface = self.inner.host_interface(&pod.sandbox.0);
        let has_ports = !pod.port_mappings.is_empty();
        let cable = Cable {
            host: HostEnd { interface: host_interface.clone(), addresses: addresses.clone(), has_ports },
            interface: pod.interface.clone(),
            netns: pod.netns.clone(),
            mtu: self.inner.config.mtu,
        };
        let mac = cable.mac_text();
        let plug = move |host: &Host| match host.has(&cable.host.interface)? {
            true => Ok(()),
            false => host.plug(&cable),
        };
        let plugged = self.inner.on_host(plug).await;
        self.inner.state.lock().await.adding.remove(&pod.sandbox.0);
        plugged?;
        addresses.sort_by_key(|leased| !primary.has(leased.address));
        Ok(NetworkStatus {
            ips: addresses.iter().map(|leased| leased.address.into()).collect(),
            gateway: addresses.first().map(|leased| leased.gateway),
            mac,
            host_interface,
        })
    }

    async fn remove(&self, pod: &PodNetwork) -> Result<()> {
        // The cable first: an address is free only when nobody answers to it any more.
        let interface = self.inner.host_interface(&pod.sandbox.0);
        self.inner.on_host(move |host| host.unplug(&interface)).await?;
        let mut state = self.inner.state.lock().await;
        state.adding.remove(&pod.sandbox.0);
        state.leases.release(&pod.sandbox.0)?;
        self.inner.apply(&mut state).await
    }

    async fn check(&self, pod: &PodNetwork) -> Result<()> {
        let interface = self.inner.host_interface(&pod.sandbox.0);
        if self.inner.state.lock().await.leases.of(&pod.sandbox.0).is_empty() {
            return Err(Error::Failed("the sandbox has no address".to_owned()));
        }
        self.inner
            .on_host(move |host| match host.has(&interface)? {
                true => Ok(()),
                false => Err(Error::Failed(format!("interface {interface} is gone"))),
            })
            .await
    }

    async fn ready(&self) -> Result<NetworkReady> {
        if self.inner.state.lock().await.ranges.is_empty() {
            return Ok(NetworkReady {
                ready: false,
                reason: "NoPodCIDR".to_owned(),
                message: "the node has no pod CIDR yet".to_owned(),
            });
        }
        Ok(NetworkReady { ready: true, ..NetworkReady::default() })
    }

    async fn gc(&self, valid: &[SandboxId]) -> Result<()> {
        let leased: BTreeSet<_> = self
            .inner
            .state
            .lock()
            .await
            .leases
            .iter()
            .map(|(_, lease)| SandboxId(lease.sandbox.clone()))
            .collect();
        for sandbox in leased.into_iter().filter(|sandbox| !valid.contains(sandbox)) {
            self.remove(&PodNetwork { sandbox, ..PodNetwork::default() }).await?;
        }
        Ok(())
    }
}
