//! Keeps the pod IP leases and the nftables tables in sync.

use ipnet::IpNet;
use kube_node_seam::{Error, PodNetwork, Result};
use sha2::{Digest, Sha256};

use super::{RoutedNetworkInner, RoutedNetworkState, conntrack};
use crate::network::family::IpFamily;
use crate::network::filter::{self, DesiredNftTable};
use crate::network::lease::LeasedAddress;
use crate::network::link::{HostNetns, SandboxVeth};

// A host-side veth's name is a prefix and a hash in hex, which must fit in the 15 bytes that Linux allows.
const INTERFACE_PREFIX_CHARS: usize = 4;
const INTERFACE_HASH_BYTES: usize = 5;

/// A pod CIDR needs four addresses: those of the network, the gateway, one pod and the broadcast.
const MIN_HOST_BITS: u8 = 2;
/// The minimum MTU of an IPv6 link (RFC 8200, section 5).
const IPV6_MTU: u32 = 1280;

impl RoutedNetworkInner {
    /// Runs a blocking operation on the host's network namespace in tokio's blocking thread pool.
    pub(super) async fn on_host<T: Send + 'static>(
        &self,
        task: impl FnOnce(&HostNetns) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let host = self.host.clone();
        let done = tokio::task::spawn_blocking(move || task(&host)).await;
        done.map_err(|error| Error::Failed(format!("change the pod network: {error}")))?
    }

    /// Returns the name prefix of the host-side veths.
    fn interface_prefix(&self) -> String {
        self.config.name.chars().take(INTERFACE_PREFIX_CHARS).collect()
    }

    /// Returns a sandbox's host-side veth name. It is a hash of the sandbox ID, so it need not be stored.
    pub(super) fn host_interface(&self, sandbox: &str) -> String {
        let hash = Sha256::digest(sandbox.as_bytes());
        self.interface_prefix() + &hex::encode(&hash[..INTERFACE_HASH_BYTES])
    }

    /// Updates the nftables tables to match the pod CIDRs and leases.
    pub(super) async fn sync_nftables(&self, state: &mut RoutedNetworkState) -> Result<()> {
        for family in IpFamily::BOTH {
            let leases = state.leases.iter().filter(|(address, _)| family.matches(*address));
            let ports = leases
                .flat_map(|(address, lease)| lease.ports.iter().map(move |port| (address, port.clone())));
            let content = DesiredNftTable {
                family,
                pod_cidrs: family.filter_cidrs(&state.pod_cidrs),
                cluster_cidrs: family.filter_cidrs(&self.config.cluster_cidrs),
                host_ports: ports.collect(),
                interface_prefix: self.interface_prefix(),
            };

            let is_outdated = match state.applied.get(&family) {
                Some(applied) => *applied != content,
                // An IP family that the node does not use gets no table.
                None => !content.pod_cidrs.is_empty() || !content.host_ports.is_empty(),
            };
            if is_outdated {
                // The table's contents count as unknown until the change has succeeded.
                let before = state.applied.remove(&family);
                let name = self.config.name.clone();
                let desired = content.clone();
                self.on_host(move |host| apply_table(host, &name, before.as_ref(), &desired)).await?;
                state.applied.insert(family, content);
            }
        }
        Ok(())
    }

    /// Releases the IPs of sandboxes that vanished without being removed, for example in a reboot. A veth
    /// pair exists exactly as long as its sandbox's network namespace.
    pub(super) async fn release_stale_leases(&self, state: &mut RoutedNetworkState) -> Result<()> {
        let mut veths = Vec::new();
        for (_, lease) in state.leases.iter() {
            // A sandbox that is being added has its lease before its veth pair.
            if !state.adding.contains(&lease.sandbox) {
                let interface = self.host_interface(&lease.sandbox);
                veths.push(SandboxVeth { sandbox: lease.sandbox.clone(), interface });
            }
        }

        let gone = self.on_host(move |host| host.sandboxes_without_veth(veths)).await?;
        for sandbox in gone {
            tracing::info!(sandbox, "released the IP address of a removed sandbox");
            state.leases.release(&sandbox)?;
        }
        Ok(())
    }

    /// Allocates one IP per family and adds the pod's host ports to nftables. Also returns the primary IP family.
    pub(super) async fn reserve(&self, pod: &PodNetwork) -> Result<(Vec<LeasedAddress>, IpFamily)> {
        let mut state = self.state.lock().await;
        let sandbox = &pod.sandbox.0;
        let ranges = state.pod_cidrs.clone();
        let Some(first) = ranges.first() else {
            return Err(Error::Unavailable {
                what: "pod network",
                reason: "the node has no pod CIDR yet".into(),
            });
        };
        let primary = IpFamily::from_address(first.addr());

        if state.leases.addresses_of(sandbox).is_empty() {
            if ranges.iter().any(|range| state.leases.next_free(*range).is_none()) {
                self.release_stale_leases(&mut state).await?;
            }
            for range in &ranges {
                // A pod gets an address in every family, or in none.
                if let Err(error) = state.leases.allocate(*range, sandbox, &pod.port_mappings) {
                    state.leases.release(sandbox)?;
                    return Err(error);
                }
            }
        }
        state.adding.insert(sandbox.clone());
        self.sync_nftables(&mut state).await?;
        Ok((state.leases.addresses_of(sandbox), primary))
    }

    pub(super) fn validate_pod_cidr(&self, range: &IpNet) -> Result<()> {
        if range.max_prefix_len() - range.prefix_len() < MIN_HOST_BITS {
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

fn apply_table(
    host: &HostNetns,
    name: &str,
    before: Option<&DesiredNftTable>,
    desired: &DesiredNftTable,
) -> Result<()> {
    filter::apply(host, name, desired)?;
    // New flows work without the cleanup, so a kernel that lacks `nf_conntrack_netlink` can still run the pod.
    if let Err(error) = conntrack::delete_stale(host, before, desired) {
        tracing::warn!(%error, "conntrack cleanup of host ports failed");
    }
    Ok(())
}
