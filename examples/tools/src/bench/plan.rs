//! Compares trying the drain of every node with scheduling all of their pods once.

use kube_cluster::Failure;
use kube_sched::simulation::Objects;
use kube_sched::{PodInfo, Simulation};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{Measurement, progress};

const PODS_PER_NODE: usize = 30;

pub(crate) fn run(nodes: usize) -> Result<Vec<Measurement>, Failure> {
    progress::step(format!("loading {nodes} nodes and {} pods", nodes * PODS_PER_NODE));
    let mut objects = Objects::default();
    (0..nodes).try_for_each(|index| objects.insert(node(index)))?;
    (0..nodes).try_for_each(|index| objects.insert(deployment(index)))?;
    let mut full = Simulation::load(&objects)?.with_live_sampling();

    progress::step("scheduling by workload");
    let start = Instant::now();
    full.place_pending();
    let by_workload = start.elapsed().as_secs_f64();
    if !full.pending().is_empty() {
        return Err("some pods do not fit".into());
    }

    let by_node = schedule_by_node(&full)?;
    let names: Vec<_> = full.snapshot().nodes().map(|node| node.name().to_owned()).collect();
    let drains = timed("trying drains", &names, |name| {
        full.try_drain(&[name]).is_ok_and(|drain| drain.is_complete())
    })?;

    Ok(vec![
        Measurement::new("plan-schedule-by-workload-ms", by_workload * 1000.0),
        Measurement::new("plan-schedule-by-node-ms", by_node * 1000.0),
        Measurement::new("plan-drain-each-node-ms", drains * 1000.0),
        Measurement::new("plan-drain-to-by-workload-ratio", drains / by_workload),
        Measurement::new("plan-drain-to-by-node-ratio", drains / by_node),
    ])
}

/// Schedules all pods again in the order in which drains meet them, where neighbours share no cached results.
fn schedule_by_node(full: &Simulation) -> Result<f64, Failure> {
    let placed = full.snapshot().nodes().flat_map(|node| node.pods());
    let pods: Vec<_> = placed.map(|pod| PodInfo { node_name: None, ..PodInfo::clone(pod) }).collect();

    let mut empty = full.fork();
    for pod in pods.iter() {
        empty.remove(&pod.key);
    }
    timed("scheduling by node", &pods, |pod| empty.place(pod).node.is_some())
}

/// Returns the seconds that `succeeds` takes for all items.
fn timed<T>(phase: &str, items: &[T], mut succeeds: impl FnMut(&T) -> bool) -> Result<f64, Failure> {
    let start = Instant::now();
    for (index, item) in items.iter().enumerate() {
        if index.is_multiple_of(items.len().div_ceil(10)) {
            progress::step(format!("{phase}: {index} of {}", items.len()));
        }
        if !succeeds(item) {
            return Err(format!("{phase}: a pod does not fit").into());
        }
    }
    Ok(start.elapsed().as_secs_f64())
}

fn node(index: usize) -> Value {
    let labels = json!({"topology.kubernetes.io/zone": format!("zone-{}", index % 3)});
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": format!("node-{index}"), "labels": labels},
        "status": {"capacity": {"cpu": "16", "memory": "64Gi", "pods": "110"}}})
}

fn deployment(index: usize) -> Value {
    let name = format!("app-{index}");
    let requests = json!({"cpu": format!("{}m", 100 + index % 5 * 100), "memory": "1Gi"});
    let spec = json!({"containers": [{"name": "c", "image": "app", "resources": {"requests": requests}}]});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {
        "replicas": PODS_PER_NODE, "selector": {"matchLabels": {"app": name}},
        "template": {"metadata": {"labels": {"app": name}}, "spec": spec}}})
}
