//! Reads the machine state that is needed to plan a restore. Corrupt files are a reason to restore, so they
//! are never an error here.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;

use k8s_openapi::api::core::v1::{ConfigMap, Endpoints};
use kube_cluster_backup::Restore as Staged;
use kube_cluster_compose::Failure;
use kube_cluster_programs::host;
use kube_store::{Store, StoreExt};
use serde::Deserialize;

use super::config_file::ConfigFileSummary;
use super::plan::{
    BackupMetadata, CustomStoreFacts, PreflightResults, RestorePlanInput, RestoreTargetKind, StoreContents,
    StoreKind,
};
use crate::components::bootstrap::epochs;
use crate::components::ha::EtcdMembershipClient;
use crate::components::ha::peers::{ControlPlanePeer, PeerState};
use crate::config::{MachineConfig, MaintenanceConfig};
use crate::host::addresses;
use crate::host::neighbors::is_named_node;
use crate::resolve::ranges;
use crate::state::former_join::FORMER_JOIN_FILE;
use crate::state::history::DataDirState;
use crate::state::joined::{JoinRecord, has_joined};
use crate::state::keys::TrustedKeys;
use crate::state::membership::ControlPlaneMembership;
use crate::state::{fence, node_name, settings, store};

pub(super) const NODE_FILE: &str = "node.json";

/// Like [`MachineConfig::stored`], but skips files that cannot be read.
pub(super) fn read_config_best_effort(dir: &Path) -> MachineConfig {
    let mut machine = MachineConfig::new(dir);
    machine = match JoinRecord::read(dir).ok().flatten() {
        Some(joined) => joined.apply(machine),
        None => ranges::load_saved(&machine).ok().flatten().unwrap_or(machine),
    };
    if let Ok(Some(published)) = settings::cached(dir) {
        machine.cluster = published.settings().into();
    }

    machine.node.name = machine.node.name.take().or_else(|| node_name::recorded(dir).ok().flatten());
    machine = node_name::apply(machine);

    if let Ok(Some(membership)) = ControlPlaneMembership::read(dir)
        && let Ok(member) = membership.apply(machine.clone())
    {
        return member;
    }
    machine
}

/// Reads the restore plan's input from local files, which covers everything except the [`preflight`] checks.
pub(super) fn gather_from_files(machine: &MachineConfig, staged: &Staged, force: bool) -> RestorePlanInput {
    let dir = &machine.data_dir;
    let role = role(dir);
    let has_been_node =
        role != RestoreTargetKind::Founder || dir.join("kubelet").exists() || dir.join(NODE_FILE).exists();

    let own_ca = read_ca(dir).map(|pem| TrustedKeys::cas(&pem));
    let restored_ca = read_ca(staged.dir()).map(|pem| TrustedKeys::cas(&pem));
    let ca_differs = own_ca.is_some() && restored_ca.is_some() && own_ca != restored_ca;

    let backup = staged.manifest().map(|manifest| BackupMetadata {
        node: manifest.node.clone(),
        config: ConfigFileSummary::read(staged.dir(), dir),
        has_addons: staged.dir().join("addons").exists(),
    });
    // The caller replaces these facts if it opens the custom store.
    let unopened = CustomStoreFacts { contents: StoreContents::Unknown, can_raise_revision: false };

    RestorePlanInput {
        role,
        is_named_node: is_named_node(dir),
        is_etcd_member: matches!(ControlPlaneMembership::read_etcd_member(dir), Ok(Some(_))),
        node_name: if has_been_node { machine.node.name.clone() } else { None },
        host_name: host::host_name(),
        store: store_kind(dir),
        custom_store: machine.backends.has_store().then_some(unopened),
        has_ca: own_ca.is_some(),
        ca_differs,
        config: ConfigFileSummary::read(dir, dir),
        damaged: damaged_files(machine),
        backup,
        preflight: PreflightResults::default(),
        force,
    }
}

fn role(dir: &Path) -> RestoreTargetKind {
    match (has_joined(dir), ControlPlaneMembership::read(dir)) {
        (true, Ok(None)) => RestoreTargetKind::Worker,
        (true, _) => RestoreTargetKind::JoinedControlPlane,
        (false, _) if dir.join(FORMER_JOIN_FILE).exists() => RestoreTargetKind::JoinedControlPlane,
        (false, _) => RestoreTargetKind::Founder,
    }
}

pub(super) async fn inspect_custom_store(custom: &dyn Store) -> Result<CustomStoreFacts, Failure> {
    let contents = if custom.get(store::RESTORE_MARKER_KEY).await?.is_some() {
        StoreContents::UnfinishedRestore
    } else if store::is_empty(custom).await? {
        StoreContents::Empty
    } else {
        StoreContents::Keys
    };
    let can_raise_revision = custom.maintenance().is_some_and(|maintenance| maintenance.can_raise_revision());
    Ok(CustomStoreFacts { contents, can_raise_revision })
}

fn store_kind(dir: &Path) -> StoreKind {
    match DataDirState::read(dir) {
        Ok(state) if state.external_store => StoreKind::External,
        _ => StoreKind::Local,
    }
}

/// Returns the corrupt files among those that a restore would otherwise leave in place.
fn damaged_files(machine: &MachineConfig) -> Vec<&'static str> {
    let dir = &machine.data_dir;
    let mut damaged = Vec::new();

    if MaintenanceConfig::stored(dir).is_err() {
        damaged.push("maintenance.json");
    }
    // A corrupt `node.json` does not matter if another file supplies the node name, because the restore rewrites it.
    if machine.node.name.is_none() && node_name::recorded(dir).is_err() {
        damaged.push(NODE_FILE);
    }
    if fence::read_epochs(dir).is_err() {
        damaged.push(fence::FILE);
    }

    damaged.retain(|name| dir.join(name).exists());
    damaged
}

/// Runs the preflight checks. `current` is the configuration of this machine's data, and `restored` is that
/// of the staged data, whose store is `staged`.
pub(super) async fn preflight(
    current: &MachineConfig,
    restored: &MachineConfig,
    staged: &dyn Store,
) -> PreflightResults {
    let (members, servers) =
        tokio::join!(probe_members(&current.data_dir), running_servers(current, &restored.data_dir, staged));
    let unknown = match (&members, &servers) {
        (Err(error), _) | (_, Err(error)) => Some(error.to_string()),
        (Ok(_), Ok(_)) => None,
    };

    // Skip the overlap check on a machine that has run pods, where the CIDRs would overlap the cluster's own
    // networks.
    let has_run_pods = current.data_dir.join("kubelet").exists();
    let overlap = if has_run_pods { None } else { find_overlap(restored) };

    PreflightResults {
        members: members.unwrap_or_default(),
        servers: servers.unwrap_or_default(),
        unknown,
        overlap,
    }
}

/// Describes the first overlap of the restored cluster's CIDRs with a host network, or why none can be ruled out.
fn find_overlap(restored: &MachineConfig) -> Option<String> {
    match addresses::host_networks(&restored.cidrs(), restored.settings().pod_network) {
        Ok(networks) => ranges::conflicts(restored.cidrs().primary(), &networks).into_iter().next(),
        Err(error) => Some(format!("cannot tell which networks this machine has ({error})")),
    }
}

async fn probe_members(dir: &Path) -> Result<Vec<ControlPlanePeer>, Failure> {
    match ControlPlaneMembership::read_etcd_member(dir)? {
        Some(membership) if store::exists(dir) && dir.join("pki/etcd/ca.crt").exists() => {
            EtcdMembershipClient::new(dir, &membership)?.probe_peers(dir).await
        }
        _ => Ok(Vec::new()),
    }
}

fn read_ca(dir: &Path) -> Option<String> {
    std::fs::read_to_string(dir.join("pki/ca.crt")).ok()
}

/// Returns the API servers on other machines that the backup lists and that respond with a certificate from
/// its CA. Unreachable servers are ignored, because restoring on a new machine is meant for when they are
/// lost.
async fn running_servers(
    current: &MachineConfig,
    staged_dir: &Path,
    staged: &dyn Store,
) -> Result<Vec<ControlPlanePeer>, Failure> {
    let Some(ca) = read_ca(staged_dir).or_else(|| read_ca(&current.data_dir)) else { return Ok(Vec::new()) };

    // Exclude this machine's own API server: its static pods may still be running behind an address that is
    // on no interface.
    let own_server = DataDirState::read(&current.data_dir).unwrap_or_default().server;
    let mut addresses = api_addresses(staged).await?;
    addresses.retain(|address| !is_local(address.ip()) && own_server != format!("https://{address}"));

    let probes: Vec<_> = addresses.into_iter().map(|address| probe_server(address, &ca)).collect();
    Ok(futures::future::join_all(probes).await.into_iter().flatten().collect())
}

/// Returns the API server at `address` as a peer, if it completes a TLS handshake with a certificate from `ca`.
async fn probe_server(address: SocketAddr, ca: &str) -> Option<ControlPlanePeer> {
    match epochs::fetch_epochs(&address.to_string(), ca).await {
        Ok(_) => Some(ControlPlanePeer { name: address.ip().to_string(), state: PeerState::Running }),
        Err(error) => {
            tracing::debug!(%error, %address, "an API server of the backup does not respond, and counts as lost");
            None
        }
    }
}

/// Returns the endpoints of the `kubernetes` Service, plus the `controlPlaneEndpoint`, because a stopped API
/// server removes itself from the endpoints.
async fn api_addresses(store: &dyn Store) -> Result<Vec<SocketAddr>, Failure> {
    let endpoints = store::peek(store, "core/endpoints/default/kubernetes").await?;
    let config_map = store::peek(store, "core/configmaps/kube-system/kubeadm-config").await?;

    // A missing or encrypted object is null, which does not deserialize, and contributes no address.
    let endpoints: Endpoints = serde_json::from_value(endpoints).unwrap_or_default();
    let config_map: ConfigMap = serde_json::from_value(config_map).unwrap_or_default();

    let mut addresses = endpoint_addresses(&endpoints).unwrap_or_default();
    if let Some(address) = control_plane_endpoint(&config_map) {
        addresses.push(address);
    }
    Ok(addresses)
}

/// Returns the addresses of the first subset with its first port, or `None` if it lacks either.
fn endpoint_addresses(endpoints: &Endpoints) -> Option<Vec<SocketAddr>> {
    let subset = endpoints.subsets.as_ref()?.first()?;
    let port = u16::try_from(subset.ports.as_ref()?.first()?.port).ok()?;
    let ips = subset.addresses.as_ref()?.iter().filter_map(|address| address.ip.parse::<IpAddr>().ok());
    Some(ips.map(|ip| SocketAddr::new(ip, port)).collect())
}

/// Returns the `controlPlaneEndpoint` in `kubeadm-config`, if it is an IP address with a port.
fn control_plane_endpoint(config_map: &ConfigMap) -> Option<SocketAddr> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct ClusterConfiguration {
        control_plane_endpoint: String,
    }

    let text = config_map.data.as_ref()?.get(settings::CLUSTER.key)?;
    let configuration: ClusterConfiguration = kube_api_values::yaml::from_str(text).ok()?;
    configuration.control_plane_endpoint.parse().ok()
}

/// Whether `ip` is a local address, judged by the source address that the kernel picks for it.
pub(super) fn is_local(ip: IpAddr) -> bool {
    ip.is_loopback() || source_address(ip).is_ok_and(|source| source == ip)
}

fn source_address(destination: IpAddr) -> std::io::Result<IpAddr> {
    // Connecting a UDP socket sends no packet, so any port will do.
    const DISCARD_PORT: u16 = 9;

    let socket = UdpSocket::bind(if destination.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
    socket.connect((destination, DISCARD_PORT))?;
    Ok(socket.local_addr()?.ip())
}
