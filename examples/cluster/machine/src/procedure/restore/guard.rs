//! The checks before a restore replaces anything.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;

use kube_cluster_compose::Failure;
use kube_store::Store;
use serde_json::Value;

use crate::ha::peers::{Peer, PeerState};
use crate::ha::{EtcdMembers, Membership, peers};
use crate::maintenance::state::State;
use crate::maintenance::store;
use crate::{MachineConfig, fence, join, ranges};

/// `own` are the flags of this machine's data, and `restored` those of the staged data, whose store is `staged`.
pub(super) async fn check(
    own: &MachineConfig,
    restored: &MachineConfig,
    staged: &dyn Store,
) -> Result<(), Failure> {
    let dir = &own.data_dir;
    match Membership::read(dir)? {
        None if join::has_joined(dir) => {
            return Err("this machine is a worker, and a restore would found a second cluster with the same CA; nothing was changed: \
                restore on a control plane node, or run `cluster leave --force` first, or use --force"
                .into());
        }
        Some(membership) if store::exists(dir) && dir.join("pki/etcd/ca.crt").exists() => {
            let surveyed = EtcdMembers::new(dir, &membership)?.survey(dir).await;
            let unknown = |error| {
                format!(
                    "cannot tell whether the other control plane nodes run ({error}): stop them, and use --force"
                )
            };
            peers::check_restore(&surveyed.map_err(unknown)?)?;
        }
        _ => {}
    }
    peers::check_restore(&running_servers(own, &restored.data_dir, staged).await?)?;
    // On a machine that has run pods, the ranges would overlap the cluster's own networks.
    let conflicts = ranges::conflicts(ranges::of(restored), &ranges::networks(restored)?);
    match conflicts.first().filter(|_| !dir.join("kubelet").exists()) {
        Some(conflict) => {
            Err(format!("{conflict}; nothing was changed: restore on another network, or use --force").into())
        }
        None => Ok(()),
    }
}

/// The API servers on other machines that the backup names, and that answer with a certificate of its CA. Silent ones do not count:
/// a new machine is for when they are lost.
async fn running_servers(
    own: &MachineConfig,
    staged_dir: &Path,
    staged: &dyn Store,
) -> Result<Vec<Peer>, Failure> {
    let read_ca = |dir: &Path| std::fs::read_to_string(dir.join("pki/ca.crt")).ok();
    let Some(ca) = read_ca(staged_dir).or_else(|| read_ca(&own.data_dir)) else { return Ok(Vec::new()) };
    // Its static pods may still run, behind an address that no interface has.
    let own_server = State::read(&own.data_dir).unwrap_or_default().server;
    let mut addresses = api_addresses(staged).await?;
    addresses.retain(|address| !is_local(address.ip()) && own_server != format!("https://{address}"));
    let ask = async |address: &SocketAddr| {
        let handshake = fence::fetch_epochs(&address.to_string(), &ca).await;
        handshake.ok().map(|_| Peer { name: address.ip().to_string(), state: PeerState::Running })
    };
    Ok(futures::future::join_all(addresses.iter().map(ask)).await.into_iter().flatten().collect())
}

/// The endpoints of the Service `kubernetes`, and the control plane endpoint: a stopped API server has withdrawn from the former.
async fn api_addresses(store: &dyn Store) -> Result<Vec<SocketAddr>, Failure> {
    let endpoints = store::peek(store, "core/endpoints/default/kubernetes").await?;
    let subset = &endpoints["subsets"][0];
    let address = |address: &Value| {
        let port = u16::try_from(subset["ports"][0]["port"].as_u64()?).ok()?;
        Some(SocketAddr::new(address["ip"].as_str()?.parse().ok()?, port))
    };
    let map = store::peek(store, "core/configmaps/kube-system/kubeadm-config").await?;
    let text = map["data"]["ClusterConfiguration"].as_str().unwrap_or_default();
    let configuration: Value = kube_api_compat::yaml::from_str(text).unwrap_or_default();
    let first = configuration["controlPlaneEndpoint"].as_str().and_then(|address| address.parse().ok());
    Ok(subset["addresses"].as_array().into_iter().flatten().filter_map(address).chain(first).collect())
}

/// Whether the kernel would send to this address from the same one. Connecting a UDP socket sends nothing.
fn is_local(ip: IpAddr) -> bool {
    let source = || {
        let socket = UdpSocket::bind(if ip.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect((ip, 9)).and_then(|()| socket.local_addr())
    };
    ip.is_loopback() || source().is_ok_and(|source| source.ip() == ip)
}
