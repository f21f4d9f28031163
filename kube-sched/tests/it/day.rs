//! A soak test: several simulated hours of churn and injected faults in a 1,000-node cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use fastrand::Rng;
use kube_sched::{Config, Scheduler};
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::sim::{ApiFaultRates, SimApi, key, milli_cpu};

const NODES: usize = 1000;
const NODE_CPU: u64 = 4;
const MINUTES: u64 = 3 * 60;

/// A simulated cluster with pod churn, node outages and API faults.
struct SoakSimulation {
    api: SimApi,
    rng: Rng,
    created: usize,
    /// The pods to delete, by minute.
    pod_deletions: BTreeMap<u64, Vec<String>>,
    /// The cordoned or deleted nodes to restore, by minute.
    node_recoveries: BTreeMap<u64, Vec<String>>,
    scheduler: Option<(CancellationToken, JoinHandle<()>)>,
    starts: u64,
}

fn node(name: &str, unschedulable: bool) -> Value {
    json!({"metadata": {"name": name}, "spec": {"unschedulable": unschedulable},
        "status": {"allocatable": {"cpu": NODE_CPU.to_string(), "memory": "64Gi", "pods": "110"}}})
}

impl SoakSimulation {
    fn new(seed: u64) -> Self {
        let api = SimApi::new(seed);
        for number in 0..NODES {
            api.put("nodes", node(&format!("node-{number}"), false));
        }
        Self {
            api,
            rng: Rng::with_seed(seed),
            created: 0,
            pod_deletions: BTreeMap::new(),
            node_recoveries: BTreeMap::new(),
            scheduler: None,
            starts: 0,
        }
    }

    /// Replaces the running scheduler with a new one, which has to rebuild its state.
    async fn restart(&mut self) {
        if let Some((shutdown, running)) = self.scheduler.take() {
            shutdown.cancel();
            running.await.expect("no panic");
        }
        self.starts += 1;
        let config = Config { seed: self.starts, ..Config::default() };
        let scheduler = Scheduler::new(self.api.client(), config).expect("valid");
        let shutdown = CancellationToken::new();
        self.scheduler = Some((shutdown.clone(), tokio::spawn(scheduler.run(shutdown))));
    }

    fn create(&mut self, minute: u64, cpu: u64, priority: i32, lifetime: u64) {
        let name = format!("pod-{}", self.created);
        self.created += 1;
        self.pod_deletions.entry(minute + lifetime).or_default().push(format!("ns/{name}"));
        self.api.put(
            "pods",
            json!({"metadata": {"name": name, "namespace": "ns", "uid": name}, "status": {}, "spec": {"priority": priority,
                "schedulerName": "default-scheduler",
                "containers": [{"name": "c", "resources": {"requests": {"cpu": format!("{cpu}m")}}}]}}),
        );
    }

    /// Simulates one minute of pod creations and deletions.
    fn churn_pods(&mut self, minute: u64) {
        let burst = if minute % 60 == 20 { 250 } else { self.rng.u64(0..3) };
        for _ in 0..burst {
            let cpu = self.rng.u64(5..40) * 100;
            let priority = self.rng.i32(0..3);
            let lifetime = self.rng.u64(1..180);
            self.create(minute, cpu, priority, lifetime);
        }
        for key in self.pod_deletions.remove(&minute).unwrap_or_default() {
            self.api.delete("pods", &key);
        }
    }

    /// Simulates one minute of node cordons, failures and recoveries.
    fn churn_nodes(&mut self, minute: u64) {
        for name in self.node_recoveries.remove(&minute).unwrap_or_default() {
            self.api.put("nodes", node(&name, false));
        }
        if !minute.is_multiple_of(10) {
            return;
        }
        let name = format!("node-{}", self.rng.usize(..NODES));
        if self.rng.bool() {
            self.api.put("nodes", node(&name, true));
        } else {
            // The node is deleted, and its pods are garbage-collected.
            self.api.delete("nodes", &name);
            for pod in self.api.list("pods") {
                if pod["spec"]["nodeName"] == *name {
                    self.api.delete("pods", &key(&pod));
                }
            }
        }
        let downtime = self.rng.u64(5..60);
        self.node_recoveries.entry(minute + downtime).or_default().push(name);
    }

    async fn run_minute(&mut self, minute: u64) {
        self.churn_pods(minute);
        self.churn_nodes(minute);
        if minute % 30 == 7 {
            self.api.drop_watches();
        }
        if minute % 60 == 35 {
            self.restart().await;
        }
        let bad = minute % 60 < 10;
        let faults = ApiFaultRates { conflict: 100, failure: 100, lost_response: 100, expired: 300 };
        self.api.set_faults(if bad { faults } else { ApiFaultRates::default() });
        sleep(Duration::from_secs(60)).await;
    }

    /// Returns the pods that are still pending although a node has room for them.
    fn stuck_pods(&self) -> Vec<String> {
        let pods = self.api.list("pods");
        let mut free: BTreeMap<String, u64> = self
            .api
            .list("nodes")
            .iter()
            .filter(|node| node["spec"]["unschedulable"] != true)
            .map(|node| (key(node), NODE_CPU * 1000))
            .collect();
        for pod in &pods {
            if let Some(free) = pod["spec"]["nodeName"].as_str().and_then(|name| free.get_mut(name)) {
                *free -= milli_cpu(pod);
            }
        }
        let most = free.values().copied().max().unwrap_or_default();
        let waits = |pod: &&Value| pod["spec"]["nodeName"].is_null() && milli_cpu(pod) <= most;
        pods.iter().filter(waits).map(key).collect()
    }

    /// Returns the pods bound to nodes that never existed.
    fn pods_on_unknown_nodes(&self) -> Vec<String> {
        let known: BTreeSet<_> = (0..NODES).map(|number| format!("node-{number}")).collect();
        let pods = self.api.list("pods");
        let is_on_unknown_node =
            |pod: &&Value| pod["spec"]["nodeName"].as_str().is_some_and(|name| !known.contains(name));
        pods.iter().filter(is_on_unknown_node).map(key).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn soak_never_loses_double_binds_or_overcommits_pods() {
    let mut simulation = SoakSimulation::new(7);
    simulation.restart().await;
    for minute in 0..MINUTES {
        simulation.run_minute(minute).await;
        assert_eq!(simulation.api.violations(), Vec::<String>::new(), "minute {minute}");
    }
    simulation.api.set_faults(ApiFaultRates::default());
    sleep(Duration::from_secs(600)).await;
    assert_eq!(simulation.stuck_pods(), Vec::<String>::new());
    assert_eq!(simulation.pods_on_unknown_nodes(), Vec::<String>::new());
    assert_eq!(simulation.api.violations(), Vec::<String>::new());
    let (bound, evicted) = simulation.api.counts();
    assert!(bound > 700, "{bound} of {} pods bound, {evicted} evicted", simulation.created);
    assert_eq!(simulation.starts, 4);
}
