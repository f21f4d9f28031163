//! Gathers the facts about a machine. Writes nothing.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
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
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::facts::{
    ApiFacts, ApiFailure, BackupFacts, DiskFacts, FileFacts, MachineFacts, MemberFacts, MemberState,
    StoreFacts,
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
    let owned = spec.clone();
    let dir = &spec.data_dir;
    let files = tokio::task::spawn_blocking(move || files(&owned)).await.unwrap_or_default();

    let has_store = is_control_plane(dir) && !DataDirState::read(dir).unwrap_or_default().external_store;
    let mut store = match has_store {
        true => Some(store(dir).await.map_err(|error| reach::explained(&*error))),
        false => None,
    };

    let members = store.iter().flatten().next().map_or(&[][..], |store| &store.members[..]);
    let mut api = match client {
        Some(client) => {
            Some(within(TIMEOUT, api(spec, client, members)).await.map_err(|error| classify(&error)))
        }
        None => None,
    };

    if let (Some(client), Some(Ok(api))) = (client, &mut api)
        && is_control_plane(dir)
    {
        api.missing_leaders = leaders::missing(dir, client).await;
        api.full_namespaces = storage_page(client, "full-namespaces").await;
    }

    if let (Some(client), Some(Ok(store)), Some(Ok(_))) = (client, &mut store, &api)
        && checks::store_size(store).is_some()
    {
        store.largest_namespaces = storage_page(client, "namespaces").await;
    }
    MachineFacts { files, store, api }
}

/// Returns a list of namespaces, which is empty on any failure, since the API server of an earlier release has none.
async fn storage_page<T: DeserializeOwned>(client: &Client, name: &str) -> Vec<T> {
    let page = within(PEER_TIMEOUT, get(client, &format!("/debug/storage/{name}"))).await.unwrap_or_default();
    serde_json::from_slice(&page).unwrap_or_default()
}

pub(crate) fn is_control_plane(dir: &Path) -> bool {
    dir.join("pki/ca.crt").exists()
}

pub(crate) async fn within<T>(
    limit: Duration,
    request: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let timed_out = |_| Err(format!("no answer within {} s", limit.as_secs()).into());
    tokio::time::timeout(limit, request).await.unwrap_or_else(timed_out)
}

/// Returns the body of a response, whatever its status.
pub(crate) async fn get(client: &Client, path: &str) -> Result<Vec<u8>, Failure> {
    Ok(fetch(client, path).await?.into_body())
}

pub(crate) async fn fetch(client: &Client, path: &str) -> Result<http::Response<Vec<u8>>, Failure> {
    let response = client.send(http::Request::get(path).body(kube::client::Body::empty())?).await?;
    let (head, body) = response.into_parts();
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

/// Leaves out directories without volumes, since a former one stays recorded after its disk is gone.
fn volume_disks(data_dir: &Path) -> Vec<DiskFacts> {
    let volumes = volume_dirs::volumes_on_disk(data_dir);
    let has_volumes = |dir: &&PathBuf| volumes.iter().any(|volume| volume.parent() == Some(dir));
    volume_dirs::external(data_dir).iter().filter(has_volumes).filter_map(|dir| disk(dir)).collect()
}

pub(crate) fn disk(dir: &Path) -> Option<DiskFacts> {
    let space = statvfs(dir).ok().filter(|space| space.f_blocks > 0)?;
    Some(DiskFacts {
        path: dir.to_owned(),
        free_bytes: space.f_bavail.saturating_mul(space.f_frsize),
        free_inodes: (space.f_files > 0).then_some(space.f_favail),
        is_read_only: space.f_flag.contains(StatVfsMountFlags::RDONLY),
    })
}

fn backups(spec: &HealthSpec) -> Option<BackupFacts> {
    let data_dir = &spec.data_dir;
    let schedule = spec.maintenance.schedule();
    let state = DataDirState::read(data_dir).ok()?;

    let takes_backups = state.external_store || (state.has_store && spec.has_store_on_disk);
    if !takes_backups {
        return None;
    }

    // The state file is last written when the process becomes ready.
    let written = data_dir.join(history::FILE).metadata().and_then(|file| file.modified()).ok();
    let dir = spec.maintenance.backup_dir(data_dir);

    let ledger = BackupLedger::read(data_dir);
    let named = BackupFileName::in_folder(&dir).into_iter().filter(|backup| backup.node == spec.node_name);
    let (mut own, others): (Vec<_>, Vec<_>) = named.partition(|backup| ledger.contains(backup));

    Some(BackupFacts {
        last: own.pop(),
        others,
        dir,
        interval: if schedule.retention == 0 { SignedDuration::ZERO } else { schedule.interval },
        running_since: written.filter(|_| state.is_ready).and_then(|time| time.try_into().ok()),
    })
}

async fn store(dir: &Path) -> Result<StoreFacts, Failure> {
    let status = local_store::call(dir, "maintenance/status", json!({})).await?;
    let list = local_store::call(dir, "cluster/member/list", json!({})).await?;
    let list = list["members"].as_array().map_or(&[][..], Vec::as_slice);

    let peers = ControlPlaneMembership::read(dir)?.filter(|_| list.len() > 1);
    let peers = peers.map(|membership| EtcdMembershipClient::new(dir, &membership)).transpose()?;
    let members = join_all(list.iter().map(|entry| member(entry, &status, peers.as_ref())));
    let (members, has_quorum) =
        tokio::join!(members, async { peers.is_none() || local_store::has_quorum(dir).await });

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

async fn member(entry: &Value, status: &Value, peers: Option<&EtcdMembershipClient>) -> MemberFacts {
    let text = |value: &Value| value.as_str().filter(|text| !text.is_empty()).unwrap_or("-").to_owned();
    let peer_url = text(&entry["peerURLs"][0]);
    let address =
        peer_url.trim_start_matches("https://").parse::<SocketAddr>().ok().map(|address| address.ip());

    let is_reachable = match peers.zip(address) {
        Some((peers, address)) => peers.is_reachable(address).await,
        None => true,
    };
    let is_learner = entry["isLearner"] == true;
    let state = match is_reachable {
        false => MemberState::Unreachable,
        true if is_learner => MemberState::Learner,
        true if entry["ID"] == status["leader"] => MemberState::Leader,
        true => MemberState::Follower,
    };

    MemberFacts {
        name: text(&entry["name"]),
        id: format!("{:x}", number(&entry["ID"])),
        peer_url,
        state,
        address,
        is_learner,
    }
}

async fn api(spec: &HealthSpec, client: &Client, members: &[MemberFacts]) -> Result<ApiFacts, Failure> {
    let dir = &spec.data_dir;
    let name = spec.node_name.clone();
    ClusterCheck::read_only(dir, &name).run(client).await?;

    let node = objects::all::<Node>(client).get_opt(&name).await?;
    let published = node.as_ref().and_then(|node| MachineHealth::of_node(&node.metadata));
    let mut facts =
        ApiFacts { node: node.map(|mut node| node.data["status"].take()), published, ..ApiFacts::default() };

    if is_control_plane(dir) {
        let checks = get(client, "/readyz").await?;
        let checks = String::from_utf8_lossy(&checks).into_owned();
        let failed = checks.lines().filter_map(|line| line.strip_prefix("[-]")?.split(' ').next());
        facts.failed_checks = failed.map(str::to_owned).collect();
        if leaders::has_static_pods(dir) {
            facts.components = components(client, &name).await?;
        }
    }

    let Some(membership) = ControlPlaneMembership::read(dir)? else { return Ok(facts) };
    let builds = builds(client).await?;
    if !members.is_empty() {
        let has_no_member = |node: &&String| members.iter().all(|member| member.name != **node);
        facts.nodes_without_member = builds.keys().filter(has_no_member).cloned().collect();
        facts.members_without_node = members_without_node(client, members).await?;
    }

    if members.len() > 1 || membership.shared_store.is_some() {
        facts.builds = builds;
        facts.versions = versions(dir, members).await?;
    }
    Ok(facts)
}

/// Skips learners, which have no Node while they join.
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

async fn components(client: &Client, node: &str) -> Result<Vec<Value>, Failure> {
    let selector =
        ListParams::default().labels("tier=control-plane").fields(&format!("spec.nodeName={node}"));
    let pods = objects::namespaced::<Pod>(client, "kube-system").list(&selector).await?;
    Ok(pods.iter().map(|pod| pod.data["status"]["containerStatuses"][0].clone()).collect())
}

async fn builds(client: &Client) -> Result<BTreeMap<String, String>, Failure> {
    let nodes = objects::all::<Node>(client).list(&ListParams::default().labels(CONTROL_PLANE_LABEL)).await?;
    let builds = nodes.iter().map(|node| {
        let build = MachineHealth::of_node(&node.metadata).map(|health| health.build);
        (node.name_any(), build.unwrap_or_else(|| "unknown".to_owned()))
    });
    Ok(builds.collect())
}

/// Asks the API server beside each etcd member. One that does not respond is reported by its own machine.
async fn versions(dir: &Path, members: &[MemberFacts]) -> Result<BTreeMap<String, String>, Failure> {
    let own_server = DataDirState::read(dir)?.server.parse::<http::Uri>()?;
    let port = own_server.port_u16().unwrap_or(443);
    let reachable = members.iter().filter(|member| member.state != MemberState::Unreachable);
    let requests = Vec::from_iter(reachable.map(|member| served_version(dir, member, port)));
    Ok(join_all(requests).await.into_iter().flatten().collect())
}

async fn served_version(dir: &Path, member: &MemberFacts, port: u16) -> Option<(String, String)> {
    let url = format!("https://{}", SocketAddr::new(member.address?, port));
    let request = async { version::served_version(&admin_client_at(dir, &url).await?).await };
    Some((member.name.clone(), within(PEER_TIMEOUT, request).await.ok()?.to_string()))
}

fn classify(error: &Failure) -> ApiFailure {
    if let Some(mismatch) = ClusterMismatch::in_error(&**error) {
        return ApiFailure::Foreign(mismatch.to_string());
    }

    let text = reach::explained(&**error);
    let is_denied = matches!(error.downcast_ref::<kube::Error>(), Some(kube::Error::Api(status)) if matches!(status.code, 401 | 403));
    // The client's layers keep only the text of a TLS error.
    let is_tls_failure =
        ["invalid peer certificate", "received fatal alert"].iter().any(|it| text.contains(it));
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
