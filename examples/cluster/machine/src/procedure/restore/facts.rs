//! Observes what a restore depends on. Damaged files are a reason to restore, so none of them is an error here.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;

use kube_cluster_backup::Restore as Staged;
use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_store::Store;
use serde_json::Value;

use super::config_file::ConfigKeys;
use super::plan::{Backup, Facts, Preflight, Role, StoreKind};
use crate::ha::peers::{Peer, PeerState};
use crate::ha::{EtcdMembers, Membership};
use crate::join::{FORMER_JOIN_FILE, Joined, has_joined};
use crate::maintenance::keys::Trusted;
use crate::maintenance::state::State;
use crate::maintenance::store;
use crate::{MachineConfig, MaintenanceConfig, fence, node_name, ranges, settings};

pub(super) const NODE_FILE: &str = "node.json";

/// [`MachineConfig::stored`] from those files that can be read.
pub(super) fn recorded(dir: &Path) -> MachineConfig {
    let mut machine = MachineConfig::new(dir);
    machine = match Joined::read(dir).ok().flatten() {
        Some(joined) => joined.apply(machine),
        None => ranges::remembered(&machine).ok().flatten().unwrap_or(machine),
    };
    if let Ok(Some(published)) = settings::cached(dir) {
        machine.cluster = published.settings();
    }
    machine.node.name = machine.node.name.take().or_else(|| node_name::recorded(dir).ok().flatten());
    node_name::recall(&mut machine);
    let membership = Membership::read(dir).ok().flatten();
    membership.and_then(|membership| membership.apply(machine.clone()).ok()).unwrap_or(machine)
}

/// All facts but the [`preflight`].
pub(super) fn in_files(machine: &MachineConfig, staged: &Staged, force: bool) -> Facts {
    let (dir, role) = (&machine.data_dir, role(&machine.data_dir));
    let is_node = role != Role::Founder || ["kubelet", NODE_FILE].iter().any(|name| dir.join(name).exists());
    let [own_ca, restored_ca] = [dir, staged.dir()].map(|dir| read_ca(dir).map(|pem| Trusted::cas(&pem)));
    let backup = staged.manifest().map(|manifest| Backup {
        node: manifest.node.clone(),
        config: ConfigKeys::read(staged.dir(), dir),
        has_addons: staged.dir().join("addons").exists(),
    });
    Facts {
        role,
        node_name: machine.node.name.clone().filter(|_| is_node),
        host_name: host::host_name(),
        store: store_kind(machine),
        has_ca: own_ca.is_some(),
        ca_differs: own_ca.zip(restored_ca).is_some_and(|(own, restored)| own != restored),
        config: ConfigKeys::read(dir, dir),
        damaged: damaged(machine),
        backup,
        preflight: Preflight::default(),
        force,
    }
}

fn role(dir: &Path) -> Role {
    match (has_joined(dir), Membership::read(dir)) {
        (true, Ok(None)) => Role::Worker,
        (true, _) => Role::JoinedControlPlane,
        (false, _) if dir.join(FORMER_JOIN_FILE).exists() => Role::JoinedControlPlane,
        (false, _) => Role::Founder,
    }
}

fn store_kind(machine: &MachineConfig) -> StoreKind {
    match State::read(&machine.data_dir).is_ok_and(|state| state.external_store) {
        _ if machine.backends.has_store() => StoreKind::Custom,
        true => StoreKind::External,
        false => StoreKind::Local,
    }
}

/// The damaged ones of the files that a restore otherwise leaves.
fn damaged(machine: &MachineConfig) -> Vec<&'static str> {
    let dir = &machine.data_dir;
    let files = [
        ("maintenance.json", MaintenanceConfig::stored(dir).is_ok()),
        // With a name from another file, the record is written again.
        (NODE_FILE, machine.node.name.is_some() || node_name::recorded(dir).is_ok()),
        (fence::FILE, fence::read_epochs(dir).is_ok()),
    ];
    files
        .into_iter()
        .filter(|(name, is_intact)| !is_intact && dir.join(name).exists())
        .map(|(name, _)| name)
        .collect()
}

/// `own` is the configuration of this machine's data, and `restored` that of the staged data, whose store is `staged`.
pub(super) async fn preflight(
    own: &MachineConfig,
    restored: &MachineConfig,
    staged: &dyn Store,
) -> Preflight {
    let (members, servers) =
        tokio::join!(members(&own.data_dir), running_servers(own, &restored.data_dir, staged));
    let unknown = members.as_ref().and(servers.as_ref()).err().map(ToString::to_string);
    // On a machine that has run pods, the ranges would overlap the cluster's own networks.
    let networks = (!own.data_dir.join("kubelet").exists()).then(|| ranges::networks(restored));
    let overlap = networks.and_then(|networks| match networks {
        Ok(networks) => ranges::conflicts(ranges::of(restored), &networks).first().map(ToString::to_string),
        Err(error) => Some(format!("cannot tell which networks this machine has ({error})")),
    });
    Preflight { members: members.unwrap_or_default(), servers: servers.unwrap_or_default(), unknown, overlap }
}

async fn members(dir: &Path) -> Result<Vec<Peer>, Failure> {
    match Membership::read(dir)? {
        Some(membership) if store::exists(dir) && dir.join("pki/etcd/ca.crt").exists() => {
            EtcdMembers::new(dir, &membership)?.survey(dir).await
        }
        _ => Ok(Vec::new()),
    }
}

fn read_ca(dir: &Path) -> Option<String> {
    std::fs::read_to_string(dir.join("pki/ca.crt")).ok()
}

/// The API servers on other machines that the backup names, and that answer with a certificate of its CA. Silent ones do not count:
/// a new machine is for when they are lost.
async fn running_servers(
    own: &MachineConfig,
    staged_dir: &Path,
    staged: &dyn Store,
) -> Result<Vec<Peer>, Failure> {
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
pub(super) fn is_local(ip: IpAddr) -> bool {
    let source = || {
        let socket = UdpSocket::bind(if ip.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect((ip, 9)).and_then(|()| socket.local_addr())
    };
    ip.is_loopback() || source().is_ok_and(|source| source.ip() == ip)
}
