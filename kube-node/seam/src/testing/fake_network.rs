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
        let is_allocated = |address: &IpAddr| {
            self.added.values().any(|status| status.ips.iter().any(|ip| ip.addr() == *address))
        };
        let mut hosts = range.hosts().filter(|host| *host != range.network());
        // The first host address is reserved for the gateway.
        hosts.next();
        let free = hosts.find(|host| !is_allocated(host));
        free.ok_or_else(|| Error::Failed(format!("no free address in {range}")))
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
        match self.state.lock().added.contains_key(&pod.sandbox) {
            true => Ok(()),
            false => Err(Error::Failed(format!("sandbox {} has no network", pod.sandbox))),
        }
    }

    async fn ready(&self) -> Result<NetworkReady> {
        let ready = !self.state.lock().pod_cidrs.is_empty();
        let unless_ready = |text: &str| if ready { String::new() } else { text.to_owned() };
        Ok(NetworkReady {
            ready,
            reason: unless_ready("NoPodCIDR"),
            message: unless_ready("there is no pod range yet"),
        })
    }
}
