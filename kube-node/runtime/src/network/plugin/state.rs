//! Leases and nftables tables, kept in step.

use ipnet::IpNet;
use kube_node_seam::{Error, PodNetwork, Protocol, Result};
use sha2::{Digest, Sha256};

use super::{Inner, State};
use crate::network::family::Family;
use crate::network::filter::{self, Content};
use crate::network::lease::Leased;
use crate::network::link::Host;

impl Inner {
    /// Does something that waits for the kernel where that holds nobody up.
    pub(super) async fn on_host<T: Send + 'static>(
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
    pub(super) fn host_interface(&self, sandbox: &str) -> String {
        let hash = Sha256::digest(sandbox.as_bytes());
        hash.iter().take(5).fold(self.prefix(), |name, byte| name + &format!("{byte:02x}"))
    }

    /// Brings the tables up to date with ranges and leases.
    pub(super) async fn apply(&self, state: &mut State) -> Result<()> {
        for family in Family::BOTH {
            let leases = state.leases.iter().filter(|(address, _)| family.has(*address));
            let ports = leases
                .flat_map(|(address, lease)| lease.ports.iter().map(move |port| (address, port.clone())));
            let content = Content {
                family,
                pods: family.ranges(&state.ranges),
                cluster: family.ranges(&self.config.cluster_cidrs),
                ports: ports.collect(),
                interfaces: self.prefix(),
            };
            let is_needed = !content.pods.is_empty() || !content.ports.is_empty();
            if state.applied.get(&family).map_or(is_needed, |applied| *applied != content) {
                state.applied.remove(&family);
                let (name, wanted) = (self.config.name.clone(), content.clone());
                self.on_host(move |host| filter::apply(host, &name, &wanted)).await?;
                state.applied.insert(family, content);
            }
        }
        Ok(())
    }

    /// Gives back the addresses of sandboxes that are gone without having been removed, as after a restart of the machine. A veth pair lives exactly
    /// as long as its sandbox's network namespace.
    pub(super) async fn reclaim(&self, state: &mut State) -> Result<()> {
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

    /// Takes an address of each family, and enters the pod's host ports into the tables. Also says which family is the primary one.
    pub(super) async fn reserve(&self, pod: &PodNetwork) -> Result<(Vec<Leased>, Family)> {
        if let Some(port) = pod.port_mappings.iter().find(|port| port.protocol == Protocol::Sctp) {
            return Err(Error::Invalid(format!("host port {}: SCTP is not supported", port.host_port)));
        }
        let (mut state, sandbox) = (self.state.lock().await, &pod.sandbox.0);
        let ranges = state.ranges.clone();
        let primary = ranges.first().map(|range| Family::of(range.addr())).ok_or(Error::Unavailable {
            what: "pod network",
            reason: "the node has no pod CIDR yet".into(),
        })?;
        if state.leases.of(sandbox).is_empty() {
            if ranges.iter().any(|range| state.leases.free(*range).is_none()) {
                self.reclaim(&mut state).await?;
            }
            let taken = ranges
                .iter()
                .try_for_each(|range| state.leases.take(*range, sandbox, &pod.port_mappings).map(drop));
            taken.or_else(|error| state.leases.release(sandbox).and(Err(error)))?;
        }
        state.adding.insert(sandbox.clone());
        self.apply(&mut state).await?;
        Ok((state.leases.of(sandbox), primary))
    }

    pub(super) fn check_range(&self, range: &IpNet) -> Result<()> {
        const IPV6_MTU: u32 = 1280;
        if range.max_prefix_len() - range.prefix_len() < 2 {
            return Err(Error::Invalid(format!("pod CIDR {range} has no room for a pod")));
        }
        if range.addr().is_ipv6() && self.config.mtu < IPV6_MTU {
            return Err(Error::Invalid(format!(
                "pod CIDR {range}: IPv6 needs an MTU of {IPV6_MTU}, not {}",
                self.config.mtu
            )));
        }
        Ok(())
    }
}
