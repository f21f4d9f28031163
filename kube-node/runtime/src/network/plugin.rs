//! The seam's methods.

mod audit;

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use ipnet::{IpNet, Ipv4Net};
use kube_node_seam::{Error, Result};
use kube_node_seam::{NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork, Protocol};
use sha2::{Digest, Sha256};
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::config::NetworkConfig;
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
    ranges: Vec<Ipv4Net>,
    /// What the table in the kernel says; `None` when that is not known.
    applied: Option<Content>,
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
        let state = State { leases, adding: BTreeSet::new(), ranges: Vec::new(), applied: None };
        Ok(Self { inner: Arc::new(Inner { config, host, state: Mutex::new(state) }), audit: OnceLock::new() })
    }

    /// Takes back what was changed on the host, by earlier processes too: the table, the routes of the node's ranges, and forwarding if it
    /// was off. Pods must be gone.
    ///
    /// # Errors
    /// When the kernel refuses.
    pub async fn cleanup(&self) -> Result<()> {
        let mut state = self.inner.state.lock().await;
        (state.ranges, state.applied) = (Vec::new(), None);
        let (name, dir) = (self.inner.config.name.clone(), self.inner.config.state_dir.clone());
        self.inner
            .on_host(move |host| {
                filter::remove(host, &name)?;
                Changes::undo(&dir, host)
            })
            .await
    }
}

impl Inner {
    /// Does something that waits for the kernel where that holds nobody up.
    async fn on_host<T: Send + 'static>(
        &self,
        act: impl FnOnce(&Host) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let host = self.host.clone();
        let done = tokio::task::spawn_blocking(move || act(&host)).await;
        done.map_err(|error| Error::Failed(format!("change the pod network: {error}")))?
    }

    /// The beginning of the host ends' names.
    fn prefix(&self) -> String {
        self.config.name.chars().take(4).collect()
    }

    /// The host end's name: from the sandbox, so that it can be found again without a record.
    fn host_interface(&self, sandbox: &str) -> String {
        let hash = Sha256::digest(sandbox.as_bytes());
        hash.iter().take(5).fold(self.prefix(), |name, byte| name + &format!("{byte:02x}"))
    }

    /// Brings the table up to date with ranges and leases.
    async fn apply(&self, state: &mut State) -> Result<()> {
        let ports = state.leases.iter();
        let ports =
            ports.flat_map(|(address, lease)| lease.ports.iter().map(move |port| (address, port.clone())));
        let content = Content {
            pods: state.ranges.clone(),
            cluster: ipv4(&self.config.cluster_cidrs),
            ports: ports.collect(),
            interfaces: self.prefix(),
        };
        if state.applied.as_ref() != Some(&content) {
            state.applied = None;
            let (name, wanted) = (self.config.name.clone(), content.clone());
            self.on_host(move |host| filter::apply(host, &name, &wanted)).await?;
            state.applied = Some(content);
        }
        Ok(())
    }

    /// Gives back the addresses of sandboxes that are gone without having been removed, as after a restart of the machine. A veth pair lives exactly
    /// as long as its sandbox's network namespace.
    async fn reclaim(&self, state: &mut State) -> Result<()> {
        let leases = state.leases.iter().map(|(_, lease)| lease.sandbox.clone());
        let settled = leases.filter(|sandbox| !state.adding.contains(sandbox));
        let cables: Vec<_> = settled.map(|sandbox| (self.host_interface(&sandbox), sandbox)).collect();
        let gone = self.on_host(move |host| host.without_cable(cables)).await?;
        for sandbox in gone {
            tracing::info!(sandbox, "released the IP address of a removed sandbox");
            state.leases.release(&sandbox)?;
        }
        Ok(())
    }

    /// Takes an address, and enters the pod's host ports into the table.
    async fn reserve(&self, pod: &PodNetwork) -> Result<(Ipv4Addr, Ipv4Addr)> {
        if let Some(port) = pod.port_mappings.iter().find(|port| port.protocol == Protocol::Sctp) {
            return Err(Error::Invalid(format!("host port {}: SCTP is not supported", port.host_port)));
        }
        let mut state = self.state.lock().await;
        let range = *state.ranges.first().ok_or(Error::Unavailable {
            what: "pod network",
            reason: "the node has no pod CIDR yet".into(),
        })?;
        if state.leases.of(&pod.sandbox.0).is_none() && state.leases.free(range).is_none() {
            self.reclaim(&mut state).await?;
        }
        let taken = state.leases.take(range, &pod.sandbox.0, &pod.port_mappings)?;
        state.adding.insert(pod.sandbox.0.clone());
        self.apply(&mut state).await?;
        Ok(taken)
    }
}

fn ipv4(ranges: &[IpNet]) -> Vec<Ipv4Net> {
    ranges
        .iter()
        .filter_map(|range| if let IpNet::V4(range) = range { Some(range.trunc()) } else { None })
        .collect()
}

#[async_trait]
impl NetworkPlugin for RoutedNetwork {
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()> {
        let ranges = ipv4(pod_cidrs);
        if let Some(small) = ranges.iter().find(|range| range.prefix_len() > 30) {
            return Err(Error::Invalid(format!("pod CIDR {small} has no room for a pod")));
        }
        if ranges.is_empty() && !pod_cidrs.is_empty() {
            return Err(Error::Unsupported("a pod network without IPv4"));
        }
        let mut state = self.inner.state.lock().await;
        let (wanted, dir) = (ranges.clone(), self.inner.config.state_dir.clone());
        self.inner.on_host(move |host| Changes::note(&dir, host, &wanted)).await?;
        state.ranges = ranges;
        self.audit
            .get_or_init(|| AbortOnDropHandle::new(tokio::spawn(audit::run(Arc::downgrade(&self.inner)))));
        self.inner.reclaim(&mut state).await?;
        self.inner.apply(&mut state).await?;
        self.inner.restore_host(&state).await
    }

    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
        let (address, gateway) = self.inner.reserve(pod).await?;
        let host_interface = self.inner.host_interface(&pod.sandbox.0);
        let has_ports = !pod.port_mappings.is_empty();
        let cable = Cable {
            host: HostEnd { interface: host_interface.clone(), address, gateway, has_ports },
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
        Ok(NetworkStatus {
            ips: vec![IpNet::V4(Ipv4Net::from(address))],
            gateway: Some(gateway.into()),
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
        if self.inner.state.lock().await.leases.of(&pod.sandbox.0).is_none() {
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
}
