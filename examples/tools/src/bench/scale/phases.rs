//! The regular phases of the scale benchmark: join, idle, create, update, list, backup and delete.

use std::rc::Rc;

use clap::ValueEnum;
use futures::future::join_all;
use http::Method;
use serde_json::json;
use tokio::process::Command;
use tokio::time::Instant;

use super::client::SimulatedClient;
use super::control_plane::{ControlPlane, low_priority_command};
use super::encoding::Encoding;
use super::harness::{FIRST_NON_NODE_CLIENT, ScaleHarness};
use super::idle::{self, CpuUsage};
use super::load::{self, JOB_COMPLETIONS};
use super::{ScaleBenchOptions, faults, rate_steps, reflector, verify};
use crate::{Failure, progress};

/// The maximum outstanding pods before the next Deployment is submitted, so that the control plane sets the pace.
const MAX_OUTSTANDING_PODS: usize = 200;
/// The number of nodes that join concurrently.
const MAX_JOINING_NODES: usize = 100;

/// The phases, in the order in which they run.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Join,
    Idle,
    Create,
    Update,
    Lists,
    Backup,
    ListStorm,
    Restart,
    LostNodes,
    Delete,
}

impl Phase {
    fn is_selected(self, side: &ControlPlane, options: &ScaleBenchOptions) -> bool {
        let is_cluster = matches!(side, ControlPlane::Cluster(_));
        let applies = match self {
            Self::Backup => is_cluster,
            Self::ListStorm | Self::Restart | Self::LostNodes => is_cluster && !options.no_faults,
            _ => true,
        };
        applies && self <= options.stop_after
    }
}

pub(super) async fn run_all(harness: &mut ScaleHarness, side: &ControlPlane) -> Result<(), Failure> {
    for phase in selected(side, &harness.options) {
        progress::step(format!("{side}, {} nodes: {phase:?}", harness.size));
        match phase {
            Phase::Join => join(harness).await?,
            Phase::Idle => idle::run(harness).await?,
            Phase::Create => create(harness).await?,
            Phase::Update => update(harness).await?,
            Phase::Lists => lists(harness).await?,
            Phase::Backup => backup(harness, side).await?,
            Phase::ListStorm => faults::list_storm(harness).await?,
            Phase::Restart => faults::restart(harness).await?,
            Phase::LostNodes => faults::lose_nodes(harness).await?,
            Phase::Delete => delete(harness).await?,
        }

        let ends_with_pods = phase == harness.options.stop_after
            && !matches!(phase, Phase::Join | Phase::Idle | Phase::Delete);
        if ends_with_pods || matches!(phase, Phase::Update | Phase::LostNodes) {
            verify::all(harness).await?;
        }
    }
    Ok(())
}

fn selected(side: &ControlPlane, options: &ScaleBenchOptions) -> Vec<Phase> {
    Phase::value_variants().iter().copied().filter(|phase| phase.is_selected(side, options)).collect()
}

async fn join(harness: &mut ScaleHarness) -> Result<(), Failure> {
    // The simulated kubelets stand in for kube-proxy too.
    let binding = json!({"metadata": {"name": "simulated-proxies"}, "roleRef": {"kind": "ClusterRole", "name": "system:node-proxier"},
        "subjects": [{"kind": "Group", "name": "system:nodes"}]});
    harness
        .admin
        .write(Method::POST, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding)
        .await;
    let size = harness.size;
    for number in 0..size {
        harness
            .wait_until("nodes to join", |state| state.ready_nodes.len() + MAX_JOINING_NODES > number)
            .await?;
        harness.nodes.push(harness.start_node(number)?);
    }
    harness.wait_until("nodes to join", |state| state.ready_nodes.len() == size).await?;
    harness.end_phase("join").map(drop)
}

async fn create(harness: &mut ScaleHarness) -> Result<(), Failure> {
    let admin = harness.admin.clone();
    let size = harness.size;
    for namespace in load::namespaces(size) {
        admin.write(Method::POST, "/api/v1/namespaces", &json!({"metadata": {"name": namespace}})).await;
    }
    admin.write(Method::POST, "/apis/apps/v1/namespaces/load-0/daemonsets", &load::daemon_set()).await;
    harness.wait_until("the DaemonSet", |state| state.done("daemon") == size).await?;

    if harness.options.rate.is_empty() {
        deployments(harness).await?;
    } else {
        rate_steps::run(harness).await?;
    }

    let requested = harness.apps.iter().map(|app| app.replicas).sum::<usize>();
    let pods = size + requested + jobs(harness).await?;
    let seconds = harness.elapsed();
    let usage = CpuUsage { cpu_seconds: harness.end_phase("create")?, seconds };
    harness.record("cpu-per-pod-ms", usage.cpu_seconds * 1e3 / pods as f64);
    harness.record("net-cpu-per-pod-ms", usage.above(harness.idle) * 1e3 / pods as f64);
    Ok(())
}

/// Creates the Deployments as fast as their pods start.
async fn deployments(harness: &mut ScaleHarness) -> Result<(), Failure> {
    let mut requested = 0;
    for batch in load::apps(harness.size).chunks(4) {
        harness
            .wait_until("pods to start", |state| requested < state.done("first") + MAX_OUTSTANDING_PODS)
            .await?;
        join_all(batch.iter().map(|app| app.create(&harness.admin))).await;
        requested += batch.iter().map(|app| app.replicas).sum::<usize>();
    }
    harness.wait_until("pods to start", |state| state.done("first") == requested).await
}

/// Runs the Jobs and returns their total number of pods.
async fn jobs(harness: &mut ScaleHarness) -> Result<usize, Failure> {
    let mut requested = 0;
    for namespace in load::namespaces(harness.size) {
        for completions in JOB_COMPLETIONS {
            harness.wait_until("Jobs", |state| requested < state.done("job") + MAX_OUTSTANDING_PODS).await?;
            harness
                .admin
                .write(
                    Method::POST,
                    &format!("/apis/batch/v1/namespaces/{namespace}/jobs"),
                    &load::job(completions),
                )
                .await;
            requested += completions;
        }
    }
    harness.wait_until("Jobs", |state| state.done("job") == requested).await?;
    Ok(requested)
}

async fn update(harness: &mut ScaleHarness) -> Result<(), Failure> {
    let patch = json!({"spec": {"template": {"metadata": {"labels": {"wave": "second"}}}}});
    let (pods, mut requested) = (harness.observed.borrow().pods.len(), 0);
    for app in load::apps(harness.size).iter().filter(|app| app.is_updated()) {
        harness
            .wait_until("rolling updates", |state| requested < state.done("second") + MAX_OUTSTANDING_PODS)
            .await?;
        harness.admin.write(Method::PATCH, &app.path(), &patch).await;
        requested += app.replicas;
    }
    harness
        .wait_until("rolling updates", |state| state.done("second") == requested && state.pods.len() == pods)
        .await?;
    harness.end_phase("update").map(drop)
}

async fn lists(harness: &mut ScaleHarness) -> Result<(), Failure> {
    let admin = harness.control_plane.identity("admin", "system:masters")?;
    for (name, seconds) in harness.on_own_thread("lists", async move || time_lists(admin).await).await?? {
        harness.record(name, seconds);
    }
    harness.end_phase("lists").map(drop)
}

/// Lists all pods in each way, and returns the names of the measurements with their seconds.
async fn time_lists(tls: rustls::ClientConfig) -> Result<Vec<(&'static str, f64)>, Failure> {
    let client = SimulatedClient::new(FIRST_NON_NODE_CLIENT + 3, tls, Encoding::Json, Rc::default());
    let mut times = Vec::new();
    for (name, accept) in [("list-json-s", Encoding::Json), ("list-protobuf-s", Encoding::Protobuf)] {
        let started = Instant::now();
        client.drain("/api/v1/pods", accept).await?;
        times.push((name, started.elapsed().as_secs_f64()));
    }
    let started = Instant::now();
    reflector::list(&client, "/api/v1/pods?").await;
    times.push(("list-pages-s", started.elapsed().as_secs_f64()));
    Ok(times)
}

/// Runs `cluster backup` while the nodes renew their Leases. The phase's CPU time and memory are the server's alone.
async fn backup(harness: &mut ScaleHarness, side: &ControlPlane) -> Result<(), Failure> {
    let ControlPlane::Cluster(program) = side else { return Err("only `cluster` has backups".into()) };
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("backup");

    let mut command = Command::from(low_priority_command(program));
    command.arg("backup").arg("--data-dir").arg(harness.control_plane.data_dir()).arg(&file);
    let output = command.kill_on_drop(true).output().await?;
    if !output.status.success() {
        return Err(format!("cluster backup: {}", String::from_utf8_lossy(&output.stderr)).into());
    }

    // This write queues behind any that the backup has held up, so that their latency counts in this phase.
    let patch = json!({"metadata": {"labels": {"backup": "done"}}});
    harness.admin.write(Method::PATCH, "/api/v1/namespaces/default", &patch).await;

    harness.record("backup-file-mib", file.metadata()?.len() as f64 / f64::from(1 << 20));
    harness.end_phase("backup").map(drop)
}

async fn delete(harness: &mut ScaleHarness) -> Result<(), Failure> {
    let admin = harness.admin.clone();
    let mut left = harness.observed.borrow().pods.len();
    for batch in load::apps(harness.size).chunks(4) {
        harness.wait_until("pods to go", |state| state.pods.len() < left + MAX_OUTSTANDING_PODS).await?;
        join_all(batch.iter().map(async |app| admin.write(Method::DELETE, &app.path(), &json!({})).await))
            .await;
        left -= batch.iter().map(|app| app.replicas).sum::<usize>();
    }
    for namespace in load::namespaces(harness.size) {
        admin.write(Method::DELETE, &format!("/api/v1/namespaces/{namespace}"), &json!({})).await;
    }
    harness.wait_until("pods to go", |state| state.pods.is_empty()).await?;
    while reflector::list(&admin, "/api/v1/namespaces?")
        .await
        .0
        .iter()
        .any(|one| one.metadata.name.starts_with("load-"))
    {
        harness.pause("namespaces to go").await?;
        admin.back_off().await;
    }
    verify::no_false_alarm(harness)?;
    harness.end_phase("delete").map(drop)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::Phase::{Backup, Create, Delete, Idle, Join, Lists, Update};
    use super::*;
    use crate::{BenchFlags, BenchSubcommand};

    #[test]
    fn phases_follow_flags_and_side() {
        let phases = |side: &ControlPlane, flag| match BenchFlags::parse_from(["bench", "scale", flag]).what {
            BenchSubcommand::Scale(options) => selected(side, &options),
            _ => unreachable!(),
        };
        let cluster = ControlPlane::Cluster("cluster".into());
        let upstream = ControlPlane::Upstream("bin".into());

        assert_eq!(phases(&cluster, "--timeout=5"), Phase::value_variants());
        assert_eq!(phases(&cluster, "--stop-after=create"), [Join, Idle, Create]);
        assert_eq!(phases(&cluster, "--no-faults"), [Join, Idle, Create, Update, Lists, Backup, Delete]);
        assert_eq!(phases(&upstream, "--stop-after=restart"), [Join, Idle, Create, Update, Lists]);
    }
}
