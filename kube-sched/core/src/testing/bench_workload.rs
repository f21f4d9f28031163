//! Definitions of the benchmark workloads, modeled on upstream's scheduler_perf.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, Pod};
use kube_ctrl_json::from_value;
use serde_json::{Value, json};

use crate::Error;

/// The name and value of the PriorityClass for preempting pods.
pub const HIGH_PRIORITY: (&str, i32) = ("high-priority", 10);

const ZONE: &str = "topology.kubernetes.io/zone";
const HOST: &str = "kubernetes.io/hostname";

/// A benchmark workload: nodes, initial pods, and the pods to schedule.
#[derive(Debug, Clone, Copy)]
pub struct BenchWorkload {
    /// The workload's name in benchmark results.
    pub name: &'static str,
    /// The number of nodes, each with 4 CPUs, 32 GiB of memory and room for 110 pods.
    pub nodes: usize,
    /// The number of zones that the nodes are spread over.
    pub zones: usize,
    /// The number of namespaces with the label `team: devops`, numbered from `ns-0`.
    pub namespaces: usize,
    /// The pods that are scheduled before the measurement starts.
    initial: BenchPodGroup,
    /// The pods whose scheduling is measured.
    measured: BenchPodGroup,
}

/// A set of pods generated from one template.
#[derive(Debug, Clone, Copy)]
struct BenchPodGroup {
    prefix: &'static str,
    count: usize,
    namespace: PodNamespaces,
    labels: fn() -> Value,
    spec: fn() -> Value,
}

/// The namespace or namespaces of a set of pods.
#[derive(Debug, Clone, Copy)]
enum PodNamespaces {
    Single(&'static str),
    /// The pods are distributed round-robin over this many namespaces, starting at `ns-0`.
    RoundRobin(usize),
}

/// All benchmark workloads.
pub const SHAPES: &[BenchWorkload] = &[
    // Upstream's SchedulingBasic.
    BenchWorkload {
        name: "basic",
        nodes: 5_000,
        zones: 3,
        namespaces: 0,
        initial: plain_pods("initial", 1_000),
        measured: plain_pods("measured", 10_000),
    },
    // Upstream's SchedulingPodAffinity: all pods in one zone.
    BenchWorkload {
        name: "affinity",
        nodes: 5_000,
        zones: 1,
        namespaces: 2,
        initial: pod_set("initial", 5_000, PodNamespaces::Single("ns-0"), blue, zone_affinity),
        measured: pod_set("measured", 5_000, PodNamespaces::Single("ns-1"), blue, zone_affinity),
    },
    // Upstream's SchedulingPodAntiAffinity: one pod per node.
    BenchWorkload {
        name: "anti-affinity",
        nodes: 5_000,
        zones: 3,
        namespaces: 2,
        initial: pod_set("initial", 1_000, PodNamespaces::Single("ns-0"), green, host_anti_affinity),
        measured: pod_set("measured", 2_000, PodNamespaces::Single("ns-1"), green, host_anti_affinity),
    },
    // Upstream's SchedulingRequiredPodAntiAffinityWithNSSelector: one pod per node, across namespaces
    // selected by label.
    BenchWorkload {
        name: "ns-anti-affinity",
        nodes: 6_000,
        zones: 3,
        namespaces: 101,
        initial: pod_set(
            "initial",
            4_000,
            PodNamespaces::RoundRobin(100),
            green,
            host_anti_affinity_with_ns_selector,
        ),
        measured: pod_set(
            "measured",
            2_000,
            PodNamespaces::Single("ns-100"),
            green,
            host_anti_affinity_with_ns_selector,
        ),
    },
    // Upstream's TopologySpreading.
    BenchWorkload {
        name: "spread",
        nodes: 5_000,
        zones: 3,
        namespaces: 0,
        initial: plain_pods("initial", 5_000),
        measured: pod_set("measured", 5_000, PodNamespaces::Single("default"), blue, zone_spread),
    },
    // Upstream's PreemptionBasic, at the node count of the variant that upstream has disabled. Each preemptor
    // evicts three of the four pods on a node.
    BenchWorkload {
        name: "preemption",
        nodes: 5_000,
        zones: 3,
        namespaces: 0,
        initial: pod_set(
            "initial",
            20_000,
            PodNamespaces::Single("default"),
            || json!({}),
            || spec_with_requests(None, "900m"),
        ),
        measured: pod_set(
            "measured",
            5_000,
            PodNamespaces::Single("default"),
            || json!({}),
            || spec_with_requests(Some(HIGH_PRIORITY), "3"),
        ),
    },
];

const fn plain_pods(prefix: &'static str, number: usize) -> BenchPodGroup {
    pod_set(prefix, number, PodNamespaces::Single("default"), || json!({}), || json!({}))
}

const fn pod_set(
    prefix: &'static str,
    number: usize,
    namespace: PodNamespaces,
    labels: fn() -> Value,
    spec: fn() -> Value,
) -> BenchPodGroup {
    BenchPodGroup { prefix, count: number, namespace, labels, spec }
}

fn blue() -> Value {
    json!({"color": "blue"})
}

fn green() -> Value {
    json!({"color": "green"})
}

fn zone_affinity() -> Value {
    required(
        "podAffinity",
        &json!({"labelSelector": {"matchLabels": blue()}, "topologyKey": ZONE, "namespaces": ["ns-0", "ns-1"]}),
    )
}

fn host_anti_affinity() -> Value {
    required(
        "podAntiAffinity",
        &json!({"labelSelector": {"matchLabels": green()}, "topologyKey": HOST, "namespaces": ["ns-0", "ns-1"]}),
    )
}

fn host_anti_affinity_with_ns_selector() -> Value {
    let namespaces = json!({"matchLabels": {"team": "devops"}});
    required(
        "podAntiAffinity",
        &json!({"labelSelector": {"matchLabels": green()}, "topologyKey": HOST, "namespaceSelector": namespaces}),
    )
}

fn required(kind: &str, term: &Value) -> Value {
    json!({"affinity": {kind: {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}})
}

fn zone_spread() -> Value {
    json!({"topologySpreadConstraints": [{"maxSkew": 5, "topologyKey": ZONE, "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": blue()}}]})
}

/// Returns a pod spec with this CPU request and priority. A pod without a priority can be preempted.
fn spec_with_requests(priority: Option<(&str, i32)>, cpu: &str) -> Value {
    let (class, priority) = priority.unzip();
    // No grace period, because there is no kubelet to terminate the victims.
    json!({"priorityClassName": class, "priority": priority, "terminationGracePeriodSeconds": 0,
        "containers": containers(cpu)})
}

fn containers(cpu: &str) -> Value {
    json!([{"name": "pause", "image": "registry.k8s.io/pause:3.10.1", "resources": {"requests": {"cpu": cpu, "memory": "500Mi"}}}])
}

impl BenchWorkload {
    /// Generates the nodes, numbered from `node-0`.
    ///
    /// # Errors
    /// [`Error::Decode`] if a generated node is invalid.
    pub fn nodes(&self) -> Result<Vec<Node>, Error> {
        decode_all((0..self.nodes).map(|number| self.node(number)))
    }

    fn node(&self, number: usize) -> Value {
        let name = format!("node-{number}");
        let labels = json!({HOST: name, ZONE: format!("zone-{}", number % self.zones)});
        let resources = json!({"cpu": "4", "memory": "32Gi", "pods": "110"});
        json!({
            "metadata": {"name": name, "labels": labels},
            "status": {"capacity": resources, "allocatable": resources},
        })
    }

    /// The names of the namespaces besides `default`, and their labels.
    #[must_use]
    pub fn namespaces(&self) -> Vec<(String, BTreeMap<String, String>)> {
        let labels = BTreeMap::from([("team".to_owned(), "devops".to_owned())]);
        (0..self.namespaces).map(|number| (format!("ns-{number}"), labels.clone())).collect()
    }

    /// Generates the pods that exist before the measurement. They all fit without preemption.
    ///
    /// # Errors
    /// [`Error::Decode`] if a generated pod is invalid.
    pub fn initial(&self) -> Result<Vec<Pod>, Error> {
        self.initial.pods()
    }

    /// Generates the pods whose scheduling is measured.
    ///
    /// # Errors
    /// [`Error::Decode`] if a generated pod is invalid.
    pub fn measured(&self) -> Result<Vec<Pod>, Error> {
        self.measured.pods()
    }
}

impl BenchPodGroup {
    fn pods(&self) -> Result<Vec<Pod>, Error> {
        decode_all((0..self.count).map(|number| self.pod(number)))
    }

    fn pod(&self, number: usize) -> Value {
        let name = format!("{}-{number}", self.prefix);
        let namespace = match self.namespace {
            PodNamespaces::Single(name) => name.to_owned(),
            PodNamespaces::RoundRobin(namespaces) => format!("ns-{}", number % namespaces),
        };
        let mut spec = json!({"containers": containers("100m")});
        super::merge(&mut spec, (self.spec)());
        json!({"metadata": {"name": name, "namespace": namespace, "labels": (self.labels)()}, "spec": spec})
    }
}

fn decode_all<K: serde::de::DeserializeOwned>(values: impl Iterator<Item = Value>) -> Result<Vec<K>, Error> {
    values.map(|value| from_value(&value).map_err(|error| Error::Decode(Box::new(error)))).collect()
}
