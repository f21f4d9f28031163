//! Minimal object types for the clients to decode, and the objects that a kubelet writes.

use serde::Deserialize;
use serde_json::{Value, json};

/// The label of the simulated nodes. Pods select it to stay off the node of `cluster` itself.
pub(super) const SIMULATED_LABEL: &str = "example.com/simulated";
pub(super) const IMAGE: &str = "registry.k8s.io/pause:3.10.1";

/// The fields that the benchmark reads from an object of any kind.
#[derive(Deserialize, Default, PartialEq)]
#[serde(default)]
pub(super) struct PartialObject {
    pub(super) metadata: PartialObjectMeta,
    pub(super) spec: PartialPodSpec,
    pub(super) status: PartialObjectStatus,
    pub(super) endpoints: Option<Vec<serde::de::IgnoredAny>>,
}

#[derive(Deserialize, Default, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PartialObjectMeta {
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) uid: String,
    pub(super) resource_version: String,
    pub(super) deletion_timestamp: Option<String>,
    pub(super) labels: LoadPodLabels,
    pub(super) r#continue: String,
}

#[derive(Deserialize, Default, PartialEq)]
#[serde(default)]
pub(super) struct LoadPodLabels {
    /// The `wave` label, which groups the load test's pods by origin: `first` (initial Deployments), `second`
    /// (rolling update), `daemon` or `job`.
    pub(super) wave: String,
}

#[derive(Deserialize, Default, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PartialPodSpec {
    pub(super) node_name: String,
    pub(super) volumes: Vec<PartialPodVolume>,
}

#[derive(Deserialize, PartialEq)]
pub(super) struct PartialPodVolume {
    /// The volume name: `config-` or `secret-`, followed by the name of the ConfigMap or Secret.
    pub(super) name: String,
}

#[derive(Deserialize, Default, PartialEq)]
#[serde(default)]
pub(super) struct PartialObjectStatus {
    pub(super) phase: String,
    pub(super) conditions: Vec<PartialStatusCondition>,
}

#[derive(Deserialize, PartialEq)]
pub(super) struct PartialStatusCondition {
    pub(super) r#type: String,
    pub(super) status: String,
}

impl PartialObjectMeta {
    pub(super) fn revision(&self) -> u64 {
        self.resource_version.parse().unwrap_or_default()
    }
}

impl PartialObject {
    pub(super) fn is_ready(&self) -> bool {
        self.status
            .conditions
            .iter()
            .any(|condition| condition.r#type == "Ready" && condition.status == "True")
    }

    pub(super) fn has_succeeded(&self) -> bool {
        self.status.phase == "Succeeded"
    }
}

pub(super) fn node_name(number: usize) -> String {
    format!("node-{number}")
}

fn now() -> String {
    jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

pub(super) fn node(number: usize) -> Value {
    let name = node_name(number);
    let zone = format!("zone-{}", number % 3);
    let labels = json!({SIMULATED_LABEL: "", "kubernetes.io/hostname": name, "kubernetes.io/os": "linux", "topology.kubernetes.io/zone": zone});
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}, "status": node_status(number)})
}

pub(super) fn node_status(number: usize) -> Value {
    let now = now();
    let [.., high, low] = number.to_be_bytes();
    let conditions = [("MemoryPressure", "False"), ("DiskPressure", "False"), ("PIDPressure", "False"), ("Ready", "True")].map(|(name, status)| {
        json!({"type": name, "status": status, "reason": format!("Kubelet{name}"), "message": "as the kubelet has found it",
            "lastHeartbeatTime": now, "lastTransitionTime": now})
    });
    let capacity = json!({"cpu": "16", "memory": "64Gi", "ephemeral-storage": "100Gi", "pods": "110"});
    json!({"capacity": capacity, "allocatable": capacity, "conditions": conditions,
        "addresses": [{"type": "InternalIP", "address": format!("198.18.{high}.{low}")}],
        "images": [{"names": [IMAGE], "sizeBytes": 320_448}],
        "nodeInfo": {"architecture": "amd64", "operatingSystem": "linux", "kubeletVersion": "v1.34.0"}})
}

pub(super) fn lease(name: &str, uid: &str, revision: Option<u64>) -> Value {
    let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string();
    json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": name, "resourceVersion": revision.map(|revision| revision.to_string()),
            "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": name, "uid": uid}]},
        "spec": {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": now}})
}

/// The state of a pod's only container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ContainerState {
    Creating,
    Running,
    Completed,
}

/// Returns the status patch of a pod whose container is in `state`.
pub(super) fn pod_status(pod: &PartialObject, state: ContainerState, address: &str) -> Value {
    let now = now();
    let runs = state == ContainerState::Running;
    let ready = if runs { "True" } else { "False" };
    let conditions = [
        ("PodReadyToStartContainers", ready),
        ("Initialized", "True"),
        ("Ready", ready),
        ("ContainersReady", ready),
    ]
    .map(|(name, status)| json!({"type": name, "status": status, "lastTransitionTime": now}));
    let (phase, detail) = match state {
        ContainerState::Creating => ("Pending", json!({"waiting": {"reason": "ContainerCreating"}})),
        ContainerState::Running => ("Running", json!({"running": {"startedAt": now}})),
        ContainerState::Completed => (
            "Succeeded",
            json!({"terminated": {"exitCode": 0, "reason": "Completed", "startedAt": now, "finishedAt": now}}),
        ),
    };
    let mut container = json!({"name": "main", "ready": runs, "started": runs, "restartCount": 0, "state": detail, "image": IMAGE, "imageID": ""});
    let mut status = json!({"phase": phase, "startTime": now, "conditions": conditions});
    if state != ContainerState::Creating {
        container["imageID"] =
            "registry.k8s.io/pause@sha256:278fb9dbcca9518083ad1e11276933a2e96f23de604a3a08cc3c80002767d24c"
                .into();
        container["containerID"] =
            format!("containerd://{}", pod.metadata.uid.replace('-', "").repeat(2)).into();
        status["podIP"] = address.into();
        status["podIPs"] = json!([{"ip": address}]);
    }
    status["containerStatuses"] = json!([container]);
    json!({"status": status})
}

pub(super) fn event(pod: &PartialObject, reason: &str) -> Value {
    let PartialObjectMeta { name, namespace, uid, .. } = &pod.metadata;
    let now = now();
    json!({"apiVersion": "v1", "kind": "Event", "metadata": {"name": format!("{name}.{}", reason.to_lowercase())},
        "involvedObject": {"apiVersion": "v1", "kind": "Pod", "name": name, "namespace": namespace, "uid": uid},
        "type": "Normal", "reason": reason, "message": format!("{reason} container main"),
        "source": {"component": "kubelet", "host": pod.spec.node_name},
        "firstTimestamp": now, "lastTimestamp": now, "count": 1})
}

pub(super) fn token_request(pod: &PartialObject) -> Value {
    let bound =
        json!({"apiVersion": "v1", "kind": "Pod", "name": pod.metadata.name, "uid": pod.metadata.uid});
    json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {"expirationSeconds": 3607, "boundObjectRef": bound}})
}
