//! `cluster status`.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{DynamicObject, ListParams};
use kube::{Client, ResourceExt};
use kube_api::pki::{Identity, Rotation};
use kube_cluster_backup::Name;
use kube_cluster_compose::certificates::CertificateFile;
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{client, reach, state_dir};
use serde_json::{Value, json};

use crate::ha::{EtcdMembers, Membership};
use crate::maintenance::state::State;
use crate::maintenance::store;
use crate::static_pods::PROGRAM;
use crate::{MachineConfig, MaintenanceConfig};

const TIMEOUT: Duration = Duration::from_secs(10);

/// What is shown, and what is wrong with it.
type Section = Result<(String, Vec<String>), Failure>;

/// Shows the process, the certificates, the last backup, the etcd members and the nodes.
///
/// # Errors
/// All that is unwell, a line each.
pub async fn status(dir: &Path) -> Result<(), Failure> {
    let mut faults = Vec::new();
    let state = State::read(dir)?;
    let mut sections = vec![("process", Ok(process(dir, &state))), ("certificates", certificates(dir))];
    if dir.join("pki/ca.crt").exists() {
        let nodes =
            async { tokio::time::timeout(TIMEOUT, nodes(dir)).await.unwrap_or_else(|late| Err(late.into())) };
        if !state.external_store {
            sections.extend([("last backup", backup(dir)), ("etcd", members(dir).await)]);
        }
        sections.push(("API server", nodes.await));
    }
    for (subject, section) in sections {
        let unavailable = |error: Failure| {
            ("unavailable".to_owned(), vec![format!("{subject}: {}", reach::explained(&*error))])
        };
        let (text, wrong) = section.unwrap_or_else(unavailable);
        Progress::new().say(&format!("{subject:<14}{}", text.replace('\n', "\n              ")));
        faults.extend(wrong);
    }
    if faults.is_empty() { Ok(()) } else { Err(faults.join("\n").into()) }
}

fn process(dir: &Path, state: &State) -> (String, Vec<String>) {
    match (state_dir::holder(dir), state.is_ready) {
        (Some(_), true) => (format!("running, release {}", state.version), Vec::new()),
        (Some(_), false) => ("starting".into(), vec!["`cluster` is not ready".into()]),
        (None, _) => ("stopped".into(), vec![format!("no `cluster` runs with {}", dir.display())]),
    }
}

fn certificates(dir: &Path) -> Section {
    let files = CertificateFile::all(dir);
    let first = files
        .iter()
        .filter_map(|file| Some(file.certificate.as_ref()?.not_after))
        .min()
        .ok_or("there are none")?;
    let rotation =
        Rotation::step(&dir.join("pki"))?.map(|step| format!("; key rotation in progress: {step:?}"));
    let text = format!(
        "{}, valid until {} or later{}",
        files.len(),
        first.strftime("%F"),
        rotation.unwrap_or_default()
    );
    Ok((text, files.iter().filter_map(|file| file.warning(Timestamp::now())).collect()))
}

fn backup(dir: &Path) -> Section {
    let folder = MaintenanceConfig::stored(dir)?.backup_dir(dir);
    let shown = |last: Name| format!("{}, {}/{last}", last.created.strftime("%F %T UTC"), folder.display());
    Ok((
        Name::in_folder(&folder).pop().map_or_else(|| format!("none in {}", folder.display()), shown),
        Vec::new(),
    ))
}

async fn members(dir: &Path) -> Section {
    let list = store::call(dir, "cluster/member/list", json!({})).await?;
    let (status, has_quorum) =
        (store::call(dir, "maintenance/status", json!({})).await?, store::has_quorum(dir).await);
    let others = Membership::read(dir)?.map(|membership| EtcdMembers::new(dir, &membership)).transpose()?;
    let (mut rows, mut faults) =
        (Vec::new(), Vec::from_iter((!has_quorum).then(|| "etcd has no quorum".to_owned())));
    for member in list["members"].as_array().into_iter().flatten() {
        let (name, url) = (text(&member["name"]), text(&member["peerURLs"][0]));
        let reachable = match (&others, url.trim_start_matches("https://").parse::<SocketAddr>()) {
            (Some(others), Ok(address)) => others.is_reachable(address.ip()).await,
            _ => true,
        };
        faults.extend((!reachable).then(|| format!("etcd member {name} is unreachable: `kubectl delete node {name}` removes it, if that machine is gone")));
        let role = match member["isLearner"] == true {
            true => "learner",
            false if member["ID"] == status["leader"] => "leader",
            false => "follower",
        };
        let id = format!("{:x}", text(&member["ID"]).parse::<u64>()?);
        rows.push([name, id, url, if reachable { role } else { "unreachable" }.to_owned()]);
    }
    let table = table(["MEMBER", "ID", "PEER URL", "STATE"], rows);
    Ok((format!("revision {}\n{table}", text(&status["header"]["revision"])), faults))
}

async fn nodes(dir: &Path) -> Section {
    let admin = client(dir).await?;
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
        [name, state.to_owned(), text(&status["nodeInfo"]["kubeletVersion"]), build.unwrap_or("-").to_owned()]
    };
    let rows: Vec<_> =
        objects::all::<Node>(&admin).list(&Default::default()).await?.iter().map(row).collect();
    let faults = rows
        .iter()
        .filter(|[_, state, ..]| state != "Ready")
        .map(|[name, ..]| format!("node {name} is NotReady"))
        .collect();
    Ok((format!("{version}\n{}", table(["NODE", "STATE", "KUBELET", "CONTROL PLANE BUILD"], rows)), faults))
}

/// The administrator at this machine's API server.
pub(crate) async fn client(dir: &Path) -> Result<Client, Failure> {
    let read = |name| {
        let file = dir.join("pki").join(name);
        std::fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))
    };
    let identity = Identity { cert_pem: read("admin.crt")?, key_pem: read("admin.key")? };
    let server = Some(State::read(dir)?.server).filter(|server| !server.is_empty());
    let server =
        server.map_or_else(|| MachineConfig::stored(dir).map(|machine| machine.kubeconfigs_server()), Ok)?;
    let kubeconfig = kube_api::pki::kubeconfig(&server, &read("ca.crt")?, &identity, "admin");
    Ok(reach::client(client::config(kube::config::Kubeconfig::from_yaml(&kubeconfig)?).await?)?)
}

pub(crate) fn readyz() -> http::Result<http::Request<Vec<u8>>> {
    http::Request::get("/readyz").body(Vec::new())
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or("-").to_owned()
}

/// Columns as kubectl prints them.
pub(crate) fn table<const N: usize>(
    headings: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> String {
    let rows: Vec<[String; N]> = std::iter::once(headings.map(str::to_owned)).chain(rows).collect();
    let widths: [usize; N] =
        std::array::from_fn(|at| rows.iter().map(|row| row[at].len() + 3).max().unwrap_or_default());
    let line = |row: &[String; N]| {
        String::from_iter(row.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}")))
    };
    rows.iter().map(|row| line(row).trim_end().to_owned()).collect::<Vec<_>>().join("\n")
}
