//! Implements `cluster status`, which reports the health of the machine and the cluster.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{DynamicObject, ListParams};
use kube::{Client, ResourceExt};
use kube_api::pki::{Identity, Rotation};
use kube_cluster_backup::BackupFileName;
use kube_cluster_compose::certificates::CertificateFile;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{client, reach, state_dir};
use kube_node::network::mesh::DEGRADED_CONDITION;
use serde_json::{Value, json};

use crate::ha::{ControlPlaneMembership, EtcdMembershipClient};
use crate::maintenance::state::DataDirState;
use crate::maintenance::store;
use crate::static_pods::PROGRAM;
use crate::{MachineConfig, MaintenanceConfig};

const TIMEOUT: Duration = Duration::from_secs(10);

/// One section of the status report: its text and the problems found.
type StatusSection = Result<(String, Vec<String>), Failure>;

/// Prints the status of the process, the certificates, the last backup, the etcd members and the nodes.
///
/// # Errors
/// Returns an error that lists every problem found, one per line.
pub async fn status(dir: &Path) -> Result<(), Failure> {
    let mut problems = Vec::new();
    let state = DataDirState::read(dir)?;
    let mut sections =
        vec![("process", Ok(process_status(dir, &state))), ("certificates", certificate_status(dir))];
    if dir.join("pki/ca.crt").exists() {
        let nodes = async {
            tokio::time::timeout(TIMEOUT, node_status(dir))
                .await
                .unwrap_or_else(|elapsed| Err(elapsed.into()))
        };
        if !state.external_store {
            sections.extend([("last backup", backup_status(dir)), ("etcd", etcd_status(dir).await)]);
        }
        sections.push(("API server", nodes.await));
    }
    for (subject, section) in sections {
        let unavailable = |error: Failure| {
            ("unavailable".to_owned(), vec![format!("{subject}: {}", reach::explained(&*error))])
        };
        let (text, section_problems) = section.unwrap_or_else(unavailable);
        Progress::new().say(&format!("{subject:<14}{}", text.replace('\n', "\n              ")));
        problems.extend(section_problems);
    }
    if problems.is_empty() { Ok(()) } else { Err(problems.join("\n").into()) }
}

fn process_status(dir: &Path, state: &DataDirState) -> (String, Vec<String>) {
    match (state_dir::holder(dir), state.is_ready) {
        (Some(_), true) => (format!("running, release {}", state.version), Vec::new()),
        (Some(_), false) => ("starting".into(), vec!["`cluster` is not ready".into()]),
        (None, _) => ("stopped".into(), vec![format!("no `cluster` runs with {}", dir.display())]),
    }
}

fn certificate_status(dir: &Path) -> StatusSection {
    let files = CertificateFile::all(dir);
    let earliest_expiry = files
        .iter()
        .filter_map(|file| Some(file.certificate.as_ref()?.not_after))
        .min()
        .ok_or("there are none")?;
    let rotation =
        Rotation::step(&dir.join("pki"))?.map(|step| format!("; key rotation in progress: {step:?}"));
    let text = format!(
        "{}, valid until {} or later{}",
        files.len(),
        earliest_expiry.strftime("%F"),
        rotation.unwrap_or_default()
    );
    Ok((text, files.iter().filter_map(|file| file.warning(Timestamp::now())).collect()))
}

fn backup_status(dir: &Path) -> StatusSection {
    let backup_dir = MaintenanceConfig::stored(dir)?.backup_dir(dir);
    let describe = |last: BackupFileName| {
        format!("{}, {}/{last}", last.created.strftime("%F %T UTC"), backup_dir.display())
    };
    Ok((
        BackupFileName::in_folder(&backup_dir)
            .pop()
            .map_or_else(|| format!("none in {}", backup_dir.display()), describe),
        Vec::new(),
    ))
}

async fn etcd_status(dir: &Path) -> StatusSection {
    let list = store::call(dir, "cluster/member/list", json!({})).await?;
    let (status, has_quorum) =
        (store::call(dir, "maintenance/status", json!({})).await?, store::has_quorum(dir).await);
    let others = ControlPlaneMembership::read(dir)?
        .map(|membership| EtcdMembershipClient::new(dir, &membership))
        .transpose()?;
    let (mut rows, mut problems) =
        (Vec::new(), Vec::from_iter((!has_quorum).then(|| "etcd has no quorum".to_owned())));
    for member in list["members"].as_array().into_iter().flatten() {
        let (name, url) = (string_or_dash(&member["name"]), string_or_dash(&member["peerURLs"][0]));
        let reachable = match (&others, url.trim_start_matches("https://").parse::<SocketAddr>()) {
            (Some(others), Ok(address)) => others.is_reachable(address.ip()).await,
            _ => true,
        };
        problems.extend((!reachable).then(|| format!("etcd member {name} is unreachable: `kubectl delete node {name}` removes it, if that machine is gone")));
        let role = match member["isLearner"] == true {
            true => "learner",
            false if member["ID"] == status["leader"] => "leader",
            false => "follower",
        };
        let id = format!("{:x}", string_or_dash(&member["ID"]).parse::<u64>()?);
        rows.push([name, id, url, if reachable { role } else { "unreachable" }.to_owned()]);
    }
    let table = format_table(["MEMBER", "ID", "PEER URL", "STATE"], rows);
    Ok((format!("revision {}\n{table}", string_or_dash(&status["header"]["revision"])), problems))
}

async fn node_status(dir: &Path) -> StatusSection {
    let admin = admin_client(dir).await?;
    let version = admin.apiserver_version().await?.git_version;
    let servers = ListParams::default().labels("component=kube-apiserver,tier=control-plane");
    let servers = objects::namespaced::<Pod>(&admin, "kube-system").list(&servers).await?;
    let row = |node: &DynamicObject| {
        let (name, status) = (node.name_any(), &node.data["status"]);
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        let is_ready =
            conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True");
        let server = servers.iter().find(|pod| pod.data["spec"]["nodeName"] == name);
        let build = server.map(|pod| {
            pod.annotations().get(PROGRAM).and_then(|id| id.split('.').next()).unwrap_or("in process")
        });
        let state = if is_ready { "Ready" } else { "NotReady" };
        [
            name,
            state.to_owned(),
            string_or_dash(&status["nodeInfo"]["kubeletVersion"]),
            build.unwrap_or("-").to_owned(),
        ]
    };
    let nodes = objects::all::<Node>(&admin).list(&Default::default()).await?;
    let rows: Vec<_> = nodes.iter().map(row).collect();
    let problems = rows
        .iter()
        .filter(|[_, state, ..]| state != "Ready")
        .map(|[name, ..]| format!("node {name} is NotReady"))
        .collect();
    let table = format_table(["NODE", "STATE", "KUBELET", "CONTROL PLANE BUILD"], rows);
    let lines: Vec<_> =
        [version, table].into_iter().chain(nodes.iter().filter_map(pod_network_warning)).collect();
    Ok((lines.join("\n"), problems))
}

/// A degraded pod network does not fail the command, because a host that drops ICMP fails the probes while its pods work.
fn pod_network_warning(node: &DynamicObject) -> Option<String> {
    let mut conditions = node.data["status"]["conditions"].as_array()?.iter();
    let degraded = conditions
        .find(|condition| condition["type"] == DEGRADED_CONDITION && condition["status"] == "True")?;
    Some(format!("warning: node {}: {}", node.name_any(), string_or_dash(&degraded["message"])))
}

/// Returns an admin client for this machine's API server.
pub(crate) async fn admin_client(dir: &Path) -> Result<Client, Failure> {
    let read = |name| {
        let file = dir.join("pki").join(name);
        std::fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))
    };
    let identity = Identity { cert_pem: read("admin.crt")?, key_pem: read("admin.key")? };
    let server = Some(DataDirState::read(dir)?.server).filter(|server| !server.is_empty());
    let server =
        server.map_or_else(|| MachineConfig::stored(dir).map(|machine| machine.kubeconfigs_server()), Ok)?;
    let kubeconfig = kube_api::pki::kubeconfig(&server, &read("ca.crt")?, &identity, "admin");
    Ok(reach::client(client::config(kube::config::Kubeconfig::from_yaml(&kubeconfig)?).await?)?)
}

pub(crate) fn readyz_request() -> http::Result<http::Request<Vec<u8>>> {
    http::Request::get("/readyz").body(Vec::new())
}

fn string_or_dash(value: &Value) -> String {
    value.as_str().unwrap_or("-").to_owned()
}

/// Formats rows as aligned columns, in the style of kubectl.
pub(crate) fn format_table<const N: usize>(
    headings: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let rows: Vec<[String; N]> = std::iter::once(headings.map(str::to_owned)).chain(rows).collect();
    let widths: [usize; N] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].len() + 3).max().unwrap_or_default());
    let line = |row: &[String; N]| {
        String::from_iter(row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")))
    };
    rows.iter().map(|row| line(row).trim_end().to_owned()).collect::<Vec<_>>().join("\n")
}
