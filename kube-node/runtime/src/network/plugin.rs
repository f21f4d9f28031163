//! Implements the `NetworkPlugin` trait for the built-in pod network.

mod conntrack;
mod resync;
mod state;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use ipnet::IpNet;
use kube_node_seam::{Error, NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork, Result, SandboxId};
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use super::config::NetworkConfig;
use super::family::IpFamily;
use super::filter::{self, DesiredNftTable};
use super::lease::IpAllocator;
use super::link::{HostNetns, HostVeth, VethPair};
use super::undo::HostNetworkChanges;

/// The built-in routed pod network. See the [module documentation](super).
#[derive(Debug)]
pub struct RoutedNetwork {
    inner: Arc<RoutedNetworkInner>,
    /// The periodic resync task, started by the first `configure` call.
    audit: OnceLock<AbortOnDropHandle<()>>,
}

// `RoutedNetwork` is unwind safe because its state is shared only with the resync task, which is aborted when
// the network is dropped.
impl std::panic::UnwindSafe for RoutedNetwork {}

#[derive(Debug)]
struct RoutedNetworkInner {
    config: NetworkConfig,
    host: HostNetns,
    state: Mutex<RoutedNetworkState>,
}

#[derive(Debug)]
struct RoutedNetworkState {
    leases: IpAllocator,
    /// The sandboxes that have an IP allocated but no veth pair yet.
    adding: BTreeSet<String>,
    pod_cidrs: Vec<IpNet>,
    /// The last contents applied to each IP family's nftables table, if known.
    applied: BTreeMap<IpFamily, DesiredNftTable>,
}

impl RoutedNetwork {
    /// Loads the IP leases. Nothing in the kernel changes until [`configure`](NetworkPlugin::configure) is called.
    ///
    /// # Errors
    /// Fails if the configuration is invalid or the leases cannot be read.
    pub fn open(config: NetworkConfig) -> Result<Self> {
        config.validate()?;
        let dir = config.state_dir.join("leases");
        let leases = IpAllocator::open(&dir).map_err(Error::io(format!("read {}", dir.display())))?;
        let host = HostNetns { netns: config.host_netns.clone() };
        let state = RoutedNetworkState {
            leases,
            adding: BTreeSet::new(),
            pod_cidrs: Vec::new(),
            applied: BTreeMap::new(),
        };
        Ok(Self {
            inner: Arc::new(RoutedNetworkInner { config, host, state: Mutex::new(state) }),
            audit: OnceLock::new(),
        })
    }

    /// Returns whether any sandbox holds an IP lease, including leases from an earlier process.
    pub async fn has_pods(&self) -> bool {
        self.inner.state.lock().await.leases.iter().next().is_some()
    }

    /// Returns whether there are host changes for [`cleanup`](Self::cleanup) to revert.
    #[must_use]
    pub fn has_changed_host(&self) -> bool {
        HostNetworkChanges::has_record(&self.inner.config.state_dir)
    }

    /// Reverts the changes to the host, including those of earlier processes: the nftables tables, the pod
    /// CIDR routes, and IP forwarding if it was off. All pods must have been removed.
    ///
    /// # Errors
    /// Fails if the kernel rejects a change.
    pub async fn cleanup(&self) -> Result<()> {
        let mut state = self.inner.state.lock().await;
        state.pod_cidrs = Vec::new();
        state.applied = BTreeMap::new();
        let name = self.inner.config.name.clone();
        let dir = self.inner.config.state_dir.clone();
        self.inner
            .on_host(move |host| {
                for family in IpFamily::BOTH {
                    filter::remove(host, family, &name)?;
                }
                HostNetworkChanges::undo(&dir, host)
            })
            .await
    }
}

#[async_trait]
impl NetworkPlugin for RoutedNetwork {
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()> {
        let ranges: Vec<_> = pod_cidrs.iter().map(IpNet::trunc).collect();
        for range in &ranges {
            self.inner.validate_pod_cidr(range)?;
        }

        // The host's settings are recorded before they change, so that cleanup can revert them after a crash.
        let mut state = self.inner.state.lock().await;
        let desired = ranges.clone();
        let dir = self.inner.config.state_dir.clone();
        self.inner.on_host(move |host| HostNetworkChanges::record(&dir, host, &desired)).await?;
        state.pod_cidrs = ranges;

        self.audit
            .get_or_init(|| AbortOnDropHandle::new(tokio::spawn(resync::run(Arc::downgrade(&self.inner)))));
        self.inner.release_stale_leases(&mut state).await?;
        self.inner.sync_nftables(&mut state).await?;

        // The sysctl exists only once there are NAT rules.
        let dir = self.inner.config.state_dir.clone();
        if let Err(error) =
            self.inner.on_host(move |host| HostNetworkChanges::raise_close_wait(&dir, host)).await
        {
            tracing::warn!(%error, "failed to raise conntrack's CLOSE_WAIT timeout");
        }
        self.inner.restore_host(&state).await
    }

    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
        let (mut addresses, primary) = self.inner.reserve(pod).await?;
        let host_interface = self.inner.host_interface(&pod.sandbox.0);
        let has_ports = !pod.port_mappings.is_empty();
        let veth = VethPair {
            host: HostVeth {
                interface: host_interface.clone(),
                addresses: addresses.clone(),
                has_host_ports: has_ports,
            },
            interface: pod.interface.clone(),
            netns: pod.netns.clone(),
            mtu: self.inner.config.mtu,
        };
        let mac = veth.pod_mac_string();

        // The state is not locked meanwhile, so that pods start in parallel. A repeated call finds the pair.
        let creating = self.inner.on_host(move |host| {
            if host.has_interface(&veth.host.interface)? { Ok(()) } else { host.create_veth(&veth) }
        });
        let created = creating.await;
        self.inner.state.lock().await.adding.remove(&pod.sandbox.0);
        created?;

        addresses.sort_by_key(|leased| !primary.matches(leased.address));
        Ok(NetworkStatus {
            ips: addresses.iter().map(|leased| leased.address.into()).collect(),
            gateway: addresses.first().map(|leased| leased.gateway),
            mac,
            host_interface,
        })
    }

    async fn remove(&self, pod: &PodNetwork) -> Result<()> {
        // Delete the veth pair first, so that the IP is released only once nothing uses it.
        let interface = self.inner.host_interface(&pod.sandbox.0);
        self.inner.on_host(move |host| host.delete_veth(&interface)).await?;
        let mut state = self.inner.state.lock().await;
        state.adding.remove(&pod.sandbox.0);
        state.leases.release(&pod.sandbox.0)?;
        self.inner.sync_nftables(&mut state).await
    }

    async fn check(&self, pod: &PodNetwork) -> Result<()> {
        let interface = self.inner.host_interface(&pod.sandbox.0);
        if self.inner.state.lock().await.leases.addresses_of(&pod.sandbox.0).is_empty() {
            return Err(Error::Failed("the sandbox has no address".to_owned()));
        }

        let name = interface.clone();
        if !self.inner.on_host(move |host| host.has_interface(&name)).await? {
            return Err(Error::Failed(format!("interface {interface} is gone")));
        }
        Ok(())
    }

    async fn ready(&self) -> Result<NetworkReady> {
        if self.inner.state.lock().await.pod_cidrs.is_empty() {
            return Ok(NetworkReady {
                ready: false,
                reason: "NoPodCIDR".to_owned(),
                message: "the node has no pod CIDR yet".to_owned(),
            });
        }
        Ok(NetworkReady { ready: true, ..NetworkReady::default() })
    }

    async fn gc(&self, valid: &[SandboxId]) -> Result<()> {
        let state = self.inner.state.lock().await;
        let leased: BTreeSet<_> =
            state.leases.iter().map(|(_, lease)| SandboxId(lease.sandbox.clone())).collect();
        drop(state);

        for sandbox in leased.into_iter().filter(|sandbox| !valid.contains(sandbox)) {
            self.remove(&PodNetwork { sandbox, ..PodNetwork::default() }).await?;
        }
        Ok(())
    }
}
