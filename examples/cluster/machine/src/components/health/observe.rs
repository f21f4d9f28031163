//! Gathers the facts about a machine from its files, its store and its API server. Writes nothing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use futures::future::join_all;
use http_body_util::{BodyExt, Limited};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::ListParams;
use kube::{Client, ResourceExt};
use kube_cluster_backup::BackupFileName;
use kube_cluster_compose::certificates::CertificateFile;
use kube_cluster_compose::{CONTROL_PLANE_LABEL, Failure, objects};
use kube_cluster_programs::etcdctl::number;
use kube_cluster_programs::reach;
use rustix::fs::{StatVfsMountFlags, statvfs};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::facts::{
    ApiFacts, ApiFailure, BackupFacts, ComponentStatus, DiskFacts, FileFacts, MachineFacts, MemberFacts,
    MemberState, StoreFacts,
};
use super::{MachineHealth, checks, leaders};
use crate::components::admin_client::admin_client_at;
use crate::components::control_plane::version;
use crate::components::ha::EtcdMembershipClient;
use crate::components::identity::{ClusterCheck, ClusterMismatch};
use crate::components::store::local_store;
use crate::resolve::specs::HealthSpec;
use crate::state::backup_ledger::BackupLedger;
use crate::state::history::{self, DataDirState};
use crate::state::membership::ControlPlaneMembership;
use crate::state::volume_dirs;

const TIMEOUT: Duration = Duration::from_secs(10);
const PEER_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_RESPONSE_BYTES: usize = 256 << 10;

/// Gathers all facts. `client` has the machine's own credentials, and is `None` if it belongs to no cluster.
pub(crate) async fn machine(spec: &HealthSpec, client: Option<&Client>) -> MachineFacts {
    let dir = &spec.data_dir;
    let owned_spec = spec.clone();
    let files = tokio::task::spawn_blocking(move || files(&owned_spec)).await.unwrap_or_default();
    let mut facts = MachineFacts { files, store: None, api: None };

    let has_store = is_control_plane(dir) && !DataDirState::read(dir).unwrap_or_default().external_store;
    if has_store {
        facts.store = Some(store(dir).await.map_err(|error| reach::explained(&*error)));
    }

    let Some(client) = client else { return facts };
    let members: &[MemberFacts] = match &facts.store {
        Some(Ok(store)) => &store.members,
        _ => &[],
    };
    let mut api = match within(TIMEOUT, api(spec, client, members)).await {
        Ok(api) => api,
        Err(error) => {
            facts.api = Some(Err(classify(&error)));
            return facts;
        }
    };

    // The remaining requests have their own timeouts, and their failure does not make the API unreachable.
    if is_control_plane(dir) {
        api.missing_leaders = leaders::missing(dir, client).await;
        api.full_namespaces = storage_page(client, "full-namespaces").await;
    }
    if let Some(Ok(store)) = &mut facts.store
        && checks::store_size(store).is_some()
    {
        store.largest_namespaces = storage_page(client, "namespaces").await;
    }

    facts.api = Some(Ok(api));
    facts
}

/// Returns a list of namespaces, which is empty on any failure, since the API server of an earlier release has none.
async fn storage_page<T: DeserializeOwned>(client: &Client, name: &str) -> Vec<T> {
    let page = within(PEER_TIMEOUT, get(client, &format!("/debug/storage/{name}"))).await.unwrap_or_default();
    serde_json::from_slice(&page).unwrap_or_default()
}

/// Returns whether the data directory is that of a control plane node.
pub(crate) fn is_control_plane(dir: &Path) -> bool {
    dir.join("pki/ca.crt").exists()
}

/// Awaits a request, and fails if it takes longer than `limit`.
pub(crate) async fn within<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    match tokio::time::timeout(limit, request).await {
        Ok(result) => result,
        Err(_) => Err(NoAnswer { limit }.into()),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("no answer within {} s", .limit.as_secs())]
struct NoAnswer {
    limit: Duration,
}

/// Returns the body of a response, whatever its status.
pub(crate) async fn get(client: &Client, path: &str) -> Result<Vec<u8>, Failure> {
    Ok(fetch(client, path).await?.into_body())
}

/// Sends a GET request, and reads the whole response, up to a size limit.
pub(crate) async fn fetch(client: &Client, path: &str) -> Result<http::Response<Vec<u8>>, Failure> {
    let request = http::Request::get(path).body(kube::client::Body::empty())?;
    let (head, body) = client.send(request).await?.into_parts();
    let body = Limited::new(body, MAX_RESPONSE_BYTES).collect().await?;
    Ok(http::Response::from_parts(head, body.to_bytes().to_vec()))
}

/// Reads the facts that files give. Performs blocking I/O.
pub(super) fn files(spec: &HealthSpec) -> FileFacts {
    let dir = &spec.data_dir;
    FileFacts {
        disk: disk(dir),
        volume_disks: volume_disks(dir),
        volume_conflicts: volume_dirs::conflicts(dir),
        shared_volume_dirs: volume_dirs::shared(dir),
        certificates: CertificateFile::all(dir),
        now: Timestamp::now(),
        backups: backups(spec),
    }
}

/// Reads the disks of the volume directories outside the data directory.
fn volume_disks(data_dir: &Path) -> Vec<DiskFacts> {
    let volumes = volume_dirs::volumes_on_disk(data_dir);

    let mut disks = Vec::new();
    for dir in volume_dirs::external(data_dir) {
        // A former directory stays recorded after its disk is gone, so only those with volumes count.
        let has_volumes = volumes.iter().any(|volume| volume.parent() == Some(dir.as_path()));
        if has_volumes && let Some(facts) = disk(&dir) {
            disks.push(facts);
        }
    }
    disks
}

/// Reads the state of the file system of `dir`. Returns `None` if that fails, or if it reports no size.
pub(crate) fn disk(dir: &Path) -> Option<DiskFacts> {
    let space = statvfs(dir).ok()?;
    if space.f_blocks == 0 {
        return None;
    }

    Some(DiskFacts {
        path: dir.to_owned(),
        free_bytes: space.f_bavail.saturating_mul(space.f_frsize),
        free_inodes: if space.f_files > 0 { Some(space.f_favail) } else { None },
        is_read_only: space.f_flag.contains(StatVfsMountFlags::RDONLY),
    })
}

/// Returns `None` if the machine takes no backups.
fn backups(spec: &HealthSpec) -> Option<BackupFacts> {
    let data_dir = &spec.data_dir;
    let state = DataDirState::read(data_dir).ok()?;
    let takes_backups = state.external_store || (state.has_store && spec.has_store_on_disk);
    if !takes_backups {
        return None;
    }

    let running_since = if state.is_ready { ready_time(data_dir) } else { None };
    let schedule = spec.maintenance.schedule();
    let interval = if schedule.retention == 0 { SignedDuration::ZERO } else { schedule.interval };

    let dir = spec.maintenance.backup_dir(data_dir);
    let ledger = BackupLedger::read(data_dir);
    let named = BackupFileName::in_folder(&dir).into_iter().filter(|backup| backup.node == spec.node_name);
    let (mut own, others): (Vec<_>, Vec<_>) = named.partition(|backup| ledger.contains(backup));

    Some(BackupFacts { dir, last: own.pop(), others, interval, running_since })
}

/// Returns the time at which the process became ready, which is when it last wrote the state file.
fn ready_time(data_dir: &Path) -> Option<Timestamp> {
    let metadata = data_dir.join(history::FILE).metadata().ok()?;
    Timestamp::try_from(metadata.modified().ok()?).ok()
}

async fn store(dir: &Path) -> Result<StoreFacts, Failure> {
    let status = local_store::call(dir, "maintenance/status", json!({})).await?;
    let list = local_store::call(dir, "cluster/member/list", json!({})).await?;
    let entries = list["members"].as_array().map_or_default(Vec::as_slice);

    // A sole member has no peers to probe, and always has a quorum.
    let peers = match ControlPlaneMembership::read(dir)? {
        Some(membership) if entries.len() > 1 => Some(EtcdMembershipClient::new(dir, &membership)?),
        _ => None,
    };
    let members = join_all(entries.iter().map(|entry| member(entry, &status, peers.as_ref())));
    let has_quorum = async { peers.is_none() || local_store::has_quorum(dir).await };
    let (members, has_quorum) = tokio::join!(members, has_quorum);

    Ok(StoreFacts {
        revision: number(&status["header"]["revision"]),
        size_bytes: number(&status["dbSizeInUse"]),
        quota_bytes: number(&status["dbSizeQuota"]),
        has_quorum,
        members,
        errors: serde_json::from_value(status["errors"].clone()).unwrap_or_default(),
        largest_namespaces: Vec::new(),
    })
}

/// Describes one `entry` of etcd's member list. `status` is the local member's status response.
async fn member(entry: &Value, status: &Value, peers: Option<&EtcdMembershipClient>) -> MemberFacts {
    let peer_url = text_or_dash(&entry["peerURLs"][0]);
    let address =
        peer_url.trim_start_matches("https://").parse::<SocketAddr>().ok().map(|address| address.ip());

    // A member that cannot be probed counts as reachable.
    let is_reachable = match (peers, address) {
        (Some(peers), Some(address)) => peers.is_reachable(address).await,
        _ => true,
    };

    let is_learner = entry["isLearner"] == true;
    let state = if !is_reachable {
        MemberState::Unreachable
    } else if is_learner {
        MemberState::Learner
    } else if entry["ID"] == status["leader"] {
        MemberState::Leader
    } else {
        MemberState::Follower
    };

    MemberFacts {
        name: text_or_dash(&entry["name"]),
        id: format!("{:x}", number(&entry["ID"])),
        peer_url,
        state,
        address,
        is_learner,
    }
}

fn text_or_dash(value: &Value) -> String {
    value.as_str().filter(|text| !text.is_empty()).unwrap_or("-").to_owned()
}

async fn api(spec: &HealthSpec, client: &Client, members: &[MemberFacts]) -> Result<ApiFacts, Failure> {
    let dir = &spec.data_dir;
    let name = &spec.node_name;

    // The answers of another cluster's API server would say nothing about this machine.
    ClusterCheck::read_only(dir, name).run(client).await?;

    let mut facts = ApiFacts::default();
    if let Some(mut node) = objects::all::<Node>(client).get_opt(name).await? {
        facts.published = MachineHealth::of_node(&node.metadata);
        facts.node = Some(node.data["status"].take());
    }

    if is_control_plane(dir) {
        facts.failed_checks = failed_checks(client).await?;
        if leaders::has_static_pods(dir) {
            facts.components = components(client, name).await?;
        }
    }

    // The remaining facts compare the members of an HA control plane.
    let Some(membership) = ControlPlaneMembership::read(dir)? else { return Ok(facts) };
    let builds = builds(client).await?;

    // The list is empty if the store is external, or does not respond.
    if !members.is_empty() {
        for node in builds.keys() {
            if members.iter().all(|member| member.name != *node) {
                facts.nodes_without_member.push(node.clone());
            }
        }
        facts.members_without_node = members_without_node(client, members).await?;
    }

    if members.len() > 1 || membership.shared_store.is_some() {
        facts.builds = builds;
        facts.versions = versions(dir, members).await?;
    }
    Ok(facts)
}

/// Returns the names of the readiness checks that fail. `/readyz` lists each as `[-]NAME failed`.
async fn failed_checks(client: &Client) -> Result<Vec<String>, Failure> {
    let page = String::from_utf8_lossy_owned(get(client, "/readyz").await?);
    let names = page.lines().filter_map(|line| line.strip_prefix("[-]")?.split(' ').next());
    Ok(names.map(str::to_owned).collect())
}

/// Returns the voters that have no Node. A learner has none while it joins.
async fn members_without_node(client: &Client, members: &[MemberFacts]) -> Result<Vec<MemberFacts>, Failure> {
    let nodes = objects::all::<Node>(client);
    let mut found = Vec::new();
    for member in members {
        if !member.is_learner && nodes.get_metadata_opt(&member.name).await?.is_none() {
            found.push(member.clone());
        }
    }
    Ok(found)
}

/// Returns the status of the only container of each control plane pod on `node`.
async fn components(client: &Client, node: &str) -> Result<Vec<ComponentStatus>, Failure> {
    let selector =
        ListParams::default().labels("tier=control-plane").fields(&format!("spec.nodeName={node}"));
    let pods = objects::namespaced::<Pod>(client, "kube-system").list(&selector).await?;

    // A new pod has no container status yet.
    let statuses = pods.iter().map(|pod| &pod.data["status"]["containerStatuses"][0]);
    Ok(statuses.filter_map(|status| ComponentStatus::deserialize(status).ok()).collect())
}

/// Returns the build that each control plane node has published, by node.
async fn builds(client: &Client) -> Result<BTreeMap<String, String>, Failure> {
    let nodes = objects::all::<Node>(client).list(&ListParams::default().labels(CONTROL_PLANE_LABEL)).await?;
    let builds = nodes.iter().map(|node| {
        let build = MachineHealth::of_node(&node.metadata).map(|health| health.build);
        (node.name_any(), build.unwrap_or_else(|| "unknown".to_owned()))
    });
    Ok(builds.collect())
}

/// Returns the Kubernetes version of the API server beside each etcd member, by node.
async fn versions(dir: &Path, members: &[MemberFacts]) -> Result<BTreeMap<String, String>, Failure> {
    let own_server = DataDirState::read(dir)?.server.parse::<http::Uri>()?;
    let port = own_server.port_u16().unwrap_or(443);

    let requests: Vec<_> = members
        .iter()
        .filter(|member| member.state != MemberState::Unreachable)
        .map(|member| served_version(dir, member, port))
        .collect();
    Ok(join_all(requests).await.into_iter().flatten().collect())
}

/// Returns the member's name, and the version of the API server on its machine.
async fn served_version(dir: &Path, member: &MemberFacts, port: u16) -> Option<(String, String)> {
    let url = format!("https://{}", SocketAddr::new(member.address?, port));
    let request = async {
        let client = admin_client_at(dir, &url).await?;
        version::served_version(&client).await
    };

    // An API server that does not respond is reported by its own machine.
    let version = within(PEER_TIMEOUT, request).await.ok()?;
    Some((member.name.clone(), version.to_string()))
}

fn classify(error: &Failure) -> ApiFailure {
    if let Some(mismatch) = ClusterMismatch::in_error(&**error) {
        return ApiFailure::Foreign(mismatch.to_string());
    }

    let is_denied = match error.downcast_ref::<kube::Error>() {
        Some(kube::Error::Api(status)) => matches!(status.code, 401 | 403),
        _ => false,
    };

    // The client's layers keep only the text of an error of rustls.
    let text = reach::explained(&**error);
    let is_tls_failure = text.contains("invalid peer certificate") || text.contains("received fatal alert");

    if is_denied || is_tls_failure { ApiFailure::Rejected(text) } else { ApiFailure::Unreachable(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn health_expects_backups_of_external_store_by_default() {
        let dir = tempfile::tempdir().unwrap();
        let mut state = DataDirState::read(dir.path()).unwrap();
        state.external_store = true;
        state.write(dir.path()).unwrap();

        let spec = HealthSpec {
            data_dir: dir.path().into(),
            node_name: "one".into(),
            maintenance: Default::default(),
            has_store_on_disk: false,
        };
        let facts = backups(&spec).unwrap();
        assert!(facts.interval.is_positive() && facts.last.is_none());
    }
}
