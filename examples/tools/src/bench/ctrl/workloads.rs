//! What the controllers have to do.

use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::hollow::Nodes;
use super::program::Program;
use super::stage::Stage;
use crate::{Failure, Figure};

const NODES: usize = 100;
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
const PODS: &str = "/api/v1/namespaces/default/pods";
/// How long what has begun is given to end before anything is measured.
const PAUSE: Duration = Duration::from_secs(2);
/// How long a process is left alone before its memory and its idle processor time are read.
const SETTLE: Duration = Duration::from_secs(10);

/// One of the workloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Workload {
    /// One Deployment with 5,000 pods, until all are ready.
    Pods,
    /// A namespace with 10,000 objects is deleted.
    Namespace,
    /// An owner of 10,000 objects is deleted.
    Dependents,
    /// Controllers start where 100,000 objects are, half of them pods.
    Restart,
}

impl Workload {
    pub(super) const ALL: [Self; 4] = [Self::Pods, Self::Namespace, Self::Dependents, Self::Restart];

    /// Measures a program with so many percent of the objects.
    pub(super) async fn run(self, program: &Path, percent: usize) -> Result<Vec<Figure>, Failure> {
        let measured = match self {
            Self::Pods => pods(program, 50 * percent).await,
            Self::Namespace => namespace(program, 100 * percent).await,
            Self::Dependents => dependents(program, 100 * percent).await,
            Self::Restart => restart(program, 1000 * percent).await,
        };
        measured.map_err(|error| format!("{}: {error}", program.display()).into())
    }
}

/// What it has cost since a moment.
struct Bill<'a> {
    stage: &'a Stage,
    program: &'a Program,
    since: Instant,
    cpu: f64,
    calls: [f64; 2],
}

impl<'a> Bill<'a> {
    fn open(stage: &'a Stage, program: &'a Program) -> Result<Self, Failure> {
        Ok(Self { stage, program, since: Instant::now(), cpu: program.cpu()?, calls: stage.calls() })
    }

    /// Time, processor time, and writes for each thousand of so many objects.
    fn close(self, name: &str, objects: usize) -> Result<Vec<Figure>, Failure> {
        let (took, [writes, events]) = (self.since.elapsed(), self.stage.calls());
        let figure = |unit: &str, value| Figure::new(format!("{name}-{objects}-{unit}"), value);
        let thousands = objects as f64 / 1e3;
        Ok(vec![
            figure("ms", took.as_secs_f64() * 1e3),
            figure("cpu-ms", (self.program.cpu()? - self.cpu) * 1e3),
            figure("writes-per-1000", (writes - self.calls[0]) / thousands),
            figure("events-per-1000", (events - self.calls[1]) / thousands),
        ])
    }
}

/// Starts the controllers, and waits until they work: they make an account and look at a Deployment.
async fn begin(stage: &Stage, program: &Path) -> Result<Program, Failure> {
    let mut program = Program::start(program, &stage.kubeconfig)?;
    let works = async {
        stage
            .until("/api/v1/namespaces/default/serviceaccounts/default", |account| !account.is_null())
            .await?;
        stage.create(DEPLOYMENTS, &deployment("first", 0)).await?;
        let first = format!("{DEPLOYMENTS}/first");
        stage.until(&first, |first| first["status"]["observedGeneration"] == 1).await
    };
    program.until(works).await?;
    sleep(PAUSE).await;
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

async fn pods(program: &Path, count: usize) -> Result<Vec<Figure>, Failure> {
    let stage = Stage::new().await?;
    let program = begin(&stage, program).await?;
    let _nodes = Nodes::start(&stage, NODES).await?;
    sleep(PAUSE).await;
    let bill = Bill::open(&stage, &program)?;
    stage.create(DEPLOYMENTS, &deployment("many", count)).await?;
    stage.until(&format!("{DEPLOYMENTS}/many"), |many| many["status"]["readyReplicas"] == count).await?;
    bill.close("pods", count)
}

async fn namespace(program: &Path, count: usize) -> Result<Vec<Figure>, Failure> {
    let stage = Stage::new().await?;
    let program = begin(&stage, program).await?;
    stage.create("/api/v1/namespaces", &json!({"metadata": {"name": "full"}})).await?;
    stage.fill("/api/v1/namespaces/full/configmaps", count, config_map).await?;
    sleep(PAUSE).await;
    let bill = Bill::open(&stage, &program)?;
    stage.remove("/api/v1/namespaces/full").await?;
    stage.until("/api/v1/namespaces/full", Value::is_null).await?;
    bill.close("namespace", count)
}

async fn dependents(program: &Path, count: usize) -> Result<Vec<Figure>, Failure> {
    let stage = Stage::new().await?;
    let program = begin(&stage, program).await?;
    stage.create(CONFIG_MAPS, &json!({"metadata": {"name": "owner"}})).await?;
    let uid = stage.get(&format!("{CONFIG_MAPS}/owner")).await?["metadata"]["uid"].take();
    let owners = json!([{"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid}]);
    let owned = |number| {
        let mut object = config_map(number);
        object["metadata"]["ownerReferences"] = owners.clone();
        object["metadata"]["labels"] = json!({"owned": "yes"});
        object
    };
    stage.fill(CONFIG_MAPS, count, owned).await?;
    sleep(PAUSE).await;
    let bill = Bill::open(&stage, &program)?;
    stage.remove(&format!("{CONFIG_MAPS}/owner")).await?;
    stage.until(&format!("{CONFIG_MAPS}?labelSelector=owned&limit=1"), is_empty).await?;
    bill.close("dependents", count)
}

/// Controllers that find a Deployment for which nothing has been done yet among all that they have to read.
async fn restart(program: &Path, count: usize) -> Result<Vec<Figure>, Failure> {
    let stage = Stage::new().await?;
    let empty = {
        let program = begin(&stage, program).await?;
        sleep(SETTLE).await;
        program.memory()?
    };
    let _nodes = Nodes::start(&stage, NODES).await?;
    stage.fill(CONFIG_MAPS, count / 2, config_map).await?;
    stage.fill(PODS, count / 2, pod).await?;
    stage.until(&format!("{PODS}?fieldSelector=status.phase%21%3DRunning&limit=1"), is_empty).await?;
    stage.create(DEPLOYMENTS, &deployment("waiting", 1)).await?;
    let started = Instant::now();
    let mut program = Program::start(program, &stage.kubeconfig)?;
    let sets = "/apis/apps/v1/namespaces/default/replicasets?labelSelector=app%3Dwaiting";
    program.until(stage.until(sets, |sets| !is_empty(sets))).await?;
    let first = started.elapsed();
    // This takes the list of all pods, which the first does not.
    program.until(stage.until(sets, |sets| sets["items"][0]["status"]["observedGeneration"] == 1)).await?;
    let first_pod = started.elapsed();
    sleep(SETTLE).await;
    let (start, memory) = (program.cpu()?, program.memory()?);
    sleep(SETTLE).await;
    let idle = program.cpu()? - start;
    let figure = |unit: &str, value| Figure::new(format!("restart-{count}-{unit}"), value);
    Ok(vec![
        figure("first-action-ms", first.as_secs_f64() * 1e3),
        figure("first-pod-ms", first_pod.as_secs_f64() * 1e3),
        figure("cpu-ms", start * 1e3),
        figure("idle-cpu-ms-per-s", idle * 1e3 / SETTLE.as_secs_f64()),
        figure("bytes-per-object", (memory - empty) * 1024.0 * 1024.0 / count as f64),
    ])
}

/// One of its own, which no controller has made.
fn pod(number: usize) -> Value {
    let mut pod = deployment("single", 0)["spec"]["template"].take();
    pod["metadata"]["name"] = format!("single-{number}").into();
    pod["spec"]["nodeName"] = format!("node-{}", number % NODES).into();
    pod
}
