//! The workloads of the controller manager benchmark.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::harness::ControllerHarness;
use super::hollow::HollowNodes;
use super::program::ControllerProcess;
use crate::{Failure, Measurement, progress};

const NODES: usize = 100;
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const PODS: &str = "/api/v1/namespaces/default/pods";
/// The delay that lets setup work finish before measuring.
const SETUP_DELAY: Duration = Duration::from_secs(2);
/// How long the process idles before its memory and idle CPU time are read.
const SETTLE_TIME: Duration = Duration::from_secs(10);

/// A workload of the controller manager benchmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum ControllerWorkload {
    /// Create one Deployment with 5,000 pods and wait until all are ready.
    Pods,
    /// Delete a namespace with 10,000 objects.
    Namespace,
    /// Delete an owner with 10,000 dependents.
    Dependents,
    /// Start the controller manager with 100,000 existing objects, half of them pods.
    Restart,
}

impl ControllerWorkload {
    pub(super) const ALL: [Self; 4] = [Self::Pods, Self::Namespace, Self::Dependents, Self::Restart];

    /// Runs the workload against `program` with `percent` percent of the objects.
    pub(super) async fn run(self, program: &Path, percent: usize) -> Result<Vec<Measurement>, Failure> {
        progress::step(format!("{self:?}: {}", program.display()));
        match self {
            Self::Pods => pods(program, 50 * percent).await,
            Self::Namespace => namespace(program, 100 * percent).await,
            Self::Dependents => dependents(program, 100 * percent).await,
            Self::Restart => restart(program, 1000 * percent).await,
        }
    }
}

/// Measures time, CPU time and writes from a starting point.
struct CpuAndWriteMeter<'a> {
    harness: &'a ControllerHarness,
    program: &'a ControllerProcess,
    since: Instant,
    cpu: f64,
    calls: [f64; 2],
}

impl<'a> CpuAndWriteMeter<'a> {
    fn start(harness: &'a ControllerHarness, program: &'a ControllerProcess) -> Result<Self, Failure> {
        Ok(Self { harness, program, since: Instant::now(), cpu: program.cpu()?, calls: harness.calls() })
    }

    /// Returns the elapsed time, the CPU time, and the writes per 1,000 objects.
    fn finish(self, name: &str, objects: usize) -> Result<Vec<Measurement>, Failure> {
        let took = self.since.elapsed();
        let [writes, events] = self.harness.calls();
        let figure = |unit: &str, value| Measurement::new(format!("{name}-{objects}-{unit}"), value);
        let thousands = objects as f64 / 1e3;
        Ok(vec![
            figure("ms", took.as_secs_f64() * 1e3),
            figure("cpu-ms", (self.program.cpu()? - self.cpu) * 1e3),
            figure("writes-per-1000", (writes - self.calls[0]) / thousands),
            figure("events-per-1000", (events - self.calls[1]) / thousands),
        ])
    }
}

/// Starts the controller manager and waits until it has created the default ServiceAccount and observed a
/// Deployment.
async fn start_controllers(
    harness: &ControllerHarness,
    program: &Path,
) -> Result<ControllerProcess, Failure> {
    let program = ControllerProcess::start(program, &harness.kubeconfig)?;
    harness
        .wait_until("/api/v1/namespaces/default/serviceaccounts/default", |account| !account.is_null())
        .await?;
    harness.create(DEPLOYMENTS, &deployment("first", 0)).await?;
    let first = format!("{DEPLOYMENTS}/first");
    harness.wait_until(&first, |first| first["status"]["observedGeneration"] == 1).await?;

    sleep(SETUP_DELAY).await;
    Ok(program)
}

fn deployment(name: &str, replicas: usize) -> Value {
    let requests = json!({"cpu": "100m", "memory": "64Mi"});
    let container =
        json!({"name": "main", "image": "registry.k8s.io/pause", "resources": {"requests": requests}});
    let template = json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}});
    let spec =
        json!({"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template});
    json!({"metadata": {"name": name}, "spec": spec})
}

fn config_map(number: usize) -> Value {
    json!({"metadata": {"name": format!("object-{number}")}, "data": {"text": "x".repeat(256)}})
}

fn is_empty(list: &Value) -> bool {
    list["items"].as_array().is_some_and(Vec::is_empty)
}

async fn pods(program: &Path, count: usize) -> Result<Vec<Measurement>, Failure> {
    let harness = ControllerHarness::new().await?;
    let program = start_controllers(&harness, program).await?;
    let _nodes = HollowNodes::start(&harness, NODES).await?;
    sleep(SETUP_DELAY).await;
    let meter = CpuAndWriteMeter::start(&harness, &program)?;
    harness.create(DEPLOYMENTS, &deployment("many", count)).await?;
    harness
        .wait_until(&format!("{DEPLOYMENTS}/many"), |many| many["status"]["readyReplicas"] == count)
        .await?;
    meter.finish("pods", count)
}

async fn namespace(program: &Path, count: usize) -> Result<Vec<Measurement>, Failure> {
    let harness = ControllerHarness::new().await?;
    let program = start_controllers(&harness, program).await?;
    harness.create("/api/v1/namespaces", &json!({"metadata": {"name": "full"}})).await?;
    harness.create_many("/api/v1/namespaces/full/configmaps", count, config_map).await?;
    sleep(SETUP_DELAY).await;
    let meter = CpuAndWriteMeter::start(&harness, &program)?;
    harness.delete("/api/v1/namespaces/full").await?;
    harness.wait_until("/api/v1/namespaces/full", Value::is_null).await?;
    meter.finish("namespace", count)
}

async fn dependents(program: &Path, count: usize) -> Result<Vec<Measurement>, Failure> {
    let harness = ControllerHarness::new().await?;
    let program = start_controllers(&harness, program).await?;
    harness.create(CONFIG_MAPS, &json!({"metadata": {"name": "owner"}})).await?;
    let uid = harness.get(&format!("{CONFIG_MAPS}/owner")).await?["metadata"]["uid"].take();
    let owners = json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid}]);
    let owned = |number| {
        let mut object = config_map(number);
        object["metadata"]["ownerReferences"] = owners.clone();
        object["metadata"]["labels"] = json!({"owned": "yes"});
        object
    };
    harness.create_many(CONFIG_MAPS, count, owned).await?;
    sleep(SETUP_DELAY).await;
    let meter = CpuAndWriteMeter::start(&harness, &program)?;
    harness.delete(&format!("{CONFIG_MAPS}/owner")).await?;
    harness.wait_until(&format!("{CONFIG_MAPS}?labelSelector=owned&limit=1"), is_empty).await?;
    meter.finish("dependents", count)
}

/// Measures a controller manager that starts with many existing objects and one unreconciled Deployment.
async fn restart(program: &Path, count: usize) -> Result<Vec<Measurement>, Failure> {
    let harness = ControllerHarness::new().await?;
    let empty = {
        let program = start_controllers(&harness, program).await?;
        sleep(SETTLE_TIME).await;
        program.memory()?
    };
    let _nodes = HollowNodes::start(&harness, NODES).await?;
    harness.create_many(CONFIG_MAPS, count / 2, config_map).await?;
    harness.create_many(PODS, count / 2, pod).await?;
    harness.wait_until(&format!("{PODS}?fieldSelector=status.phase%21%3DRunning&limit=1"), is_empty).await?;
    harness.create(DEPLOYMENTS, &deployment("waiting", 1)).await?;
    let started = Instant::now();
    let program = ControllerProcess::start(program, &harness.kubeconfig)?;
    let sets = "/apis/apps/v1/namespaces/default/replicasets?labelSelector=app%3Dwaiting";
    harness.wait_until(sets, |sets| !is_empty(sets)).await?;
    let first = started.elapsed();
    // Unlike creating the ReplicaSet, reconciling it requires the controller manager to have listed all pods.
    harness.wait_until(sets, |sets| sets["items"][0]["status"]["observedGeneration"] == 1).await?;
    let first_pod = started.elapsed();
    sleep(SETTLE_TIME).await;
    let start = program.cpu()?;
    let memory = program.memory()?;
    sleep(SETTLE_TIME).await;
    let idle = program.cpu()? - start;
    let figure = |unit: &str, value| Measurement::new(format!("restart-{count}-{unit}"), value);
    Ok(vec![
        figure("first-action-ms", first.as_secs_f64() * 1e3),
        figure("first-pod-ms", first_pod.as_secs_f64() * 1e3),
        figure("cpu-ms", start * 1e3),
        figure("idle-cpu-ms-per-s", idle * 1e3 / SETTLE_TIME.as_secs_f64()),
        figure("bytes-per-object", (memory - empty) * 1024.0 * 1024.0 / count as f64),
    ])
}

/// Returns a standalone pod that no controller owns.
fn pod(number: usize) -> Value {
    let mut pod = deployment("single", 0)["spec"]["template"].take();
    pod["metadata"]["name"] = format!("single-{number}").into();
    pod["spec"]["nodeName"] = format!("node-{}", number % NODES).into();
    pod
}
