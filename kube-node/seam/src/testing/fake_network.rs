//! An in-memory network plugin for tests.

use std::collections::BTreeMap;
use std::net::IpAddr;

use async_trait::async_trait;
use ipnet::IpNet;
use parking_lot::Mutex;

use crate::{Error, Result};
use crate::{NetworkPlugin, NetworkReady, NetworkStatus, PodNetwork, SandboxId};

/// A network plugin that allocates IP addresses without changing the host, so it works without root and with
/// nonexistent network namespaces.
#[derive(Debug, Default)]
pub struct FakeNetwork {
    state: Mutex<FakeNetworkState>,
}

#[derive(Debug, Default)]
struct FakeNetworkState {
    pod_cidrs: Vec<IpNet>,
    added: BTreeMap<SandboxId, NetworkStatus>,
}

impl FakeNetwork {
    /// Returns the network status of every added sandbox.
    #[must_use]
    pub fn sandboxes(&self) -> BTreeMap<SandboxId, NetworkStatus> {
        self.state.lock().added.clone()
    }
}

impl FakeNetworkState {
    /// Returns the first free address in a CIDR, skipping the network and gateway addresses.
    fn first_free_address(&self, range: &IpNet) -> Result<IpAddr> {
        let hosts = range.hosts().filter(|host| *host != range.network());
        // The first host address is reserved for the gateway.
        let free = hosts.skip(1).find(|host| !self.is_allocated(*host));
        free.ok_or_else(|| Error::Failed(format!("no free address in {range}")))
    }

    fn is_allocated(&self, address: IpAddr) -> bool {
        self.added.values().flat_map(|status| &status.ips).any(|ip| ip.addr() == address)
    }
}

#[async_trait]
impl NetworkPlugin for FakeNetwork {
    async fn configure(&self, pod_cidrs: &[IpNet]) -> Result<()> {
        self.state.lock().pod_cidrs = pod_cidrs.to_vec();
        Ok(())
    }

    async fn add(&self, pod: &PodNetwork) -> Result<NetworkStatus> {
        let mut state = self.state.lock();
        if let Some(status) = state.added.get(&pod.sandbox) {
            return Ok(status.clone());
        }
        if state.pod_cidrs.is_empty() {
            return Err(Error::Unavailable { what: "pod network", reason: "it has no range yet".into() });
        }
        let addresses: Result<Vec<IpNet>> =
            state.pod_cidrs.iter().map(|range| state.first_free_address(range).map(IpNet::from)).collect();
        let status = NetworkStatus { ips: addresses?, ..NetworkStatus::default() };
        state.added.insert(pod.sandbox.clone(), status.clone());
        Ok(status)
    }

    async fn remove(&self, pod: &PodNetwork) -> Result<()> {
        self.state.lock().added.remove(&pod.sandbox);
        Ok(())
    }

    async fn check(&self, pod: &PodNetwork) -> Result<()> {
        if !self.state.lock().added.contains_key(&pod.sandbox) {
            return Err(Error::Failed(format!("sandbox {} has no network", pod.sandbox)));
        }
        Ok(())
    }

    async fn ready(&self) -> Result<NetworkReady> {
        if self.state.lock().pod_cidrs.is_empty() {
            return Ok(NetworkReady {
                ready: false,
                reason: "NoPodCIDR".to_owned(),
                message: "there is no pod range yet".to_owned(),
            });
        }
        Ok(NetworkReady { ready: true, ..NetworkReady::default() })
    }
}
