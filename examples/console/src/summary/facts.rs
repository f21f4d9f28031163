//! The fields of each kind that its summary shows.
//!
//! Like a CRD's printer columns, this is a table of labels and paths into an object's JSON. The values are only
//! displayed, and nothing is decided from them.

use kube_api_values::json::text;
use serde_json::Value;

/// A label and a path. In a path, `*` stands for each item of a list, and a final `#` for the keys of a map.
type Column = (&'static str, &'static str);

const IMAGES: Column = ("Images", "spec.template.spec.containers.*.image");
const SELECTOR: Column = ("Selector", "spec.selector.matchLabels");
/// The columns that follow those of the kind.
const METADATA: &[Column] =
    &[("Finalizers", "metadata.finalizers.*"), ("Created", "metadata.creationTimestamp")];

/// Returns the label and text of each field that the object has.
pub(super) fn of(object: &Value) -> Vec<(&'static str, String)> {
    let mut facts = Vec::new();
    for &(label, path) in columns(text(&object["kind"])).iter().chain(METADATA) {
        let value = read(object, path).join(", ");
        if !value.is_empty() {
            facts.push((label, value));
        }
    }
    facts
}

/// Formats a string without quotes, null as an empty string, and anything else as JSON.
pub(super) fn plain(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn columns(kind: &str) -> &'static [Column] {
    match kind {
        "ConfigMap" => CONFIG_MAP,
        "CronJob" => CRON_JOB,
        "DaemonSet" => DAEMON_SET,
        "Deployment" | "ReplicaSet" | "StatefulSet" => REPLICATED,
        "Ingress" => INGRESS,
        "Job" => JOB,
        "Node" => NODE,
        "PersistentVolume" | "PersistentVolumeClaim" => STORAGE,
        "Pod" => POD,
        "Secret" => SECRET,
        "Service" => SERVICE,
        _ => &[],
    }
}

/// Returns the texts at a path. A map at its end yields `KEY=VALUE` for each entry.
fn read(value: &Value, path: &str) -> Vec<String> {
    let (field, rest) = path.split_once('.').unwrap_or((path, ""));

    match (field, value) {
        (_, Value::Null) => Vec::new(),
        ("", Value::Object(map)) => {
            map.iter().map(|(key, value)| format!("{key}={}", plain(value))).collect()
        }
        ("", _) => vec![plain(value)],
        ("#", Value::Object(map)) => map.keys().cloned().collect(),
        ("*", Value::Array(items)) => items.iter().flat_map(|item| read(item, rest)).collect(),
        _ => read(&value[field], rest),
    }
}

const CONFIG_MAP: &[Column] = &[("Keys", "data.#"), ("Binary keys", "binaryData.#")];
const CRON_JOB: &[Column] =
    &[("Schedule", "spec.schedule"), ("Time zone", "spec.timeZone"), ("Last run", "status.lastScheduleTime")];
const DAEMON_SET: &[Column] =
    &[("Desired", "status.desiredNumberScheduled"), ("Ready", "status.numberReady"), SELECTOR, IMAGES];
const INGRESS: &[Column] = &[
    ("Class", "spec.ingressClassName"),
    ("Hosts", "spec.rules.*.host"),
    ("TLS hosts", "spec.tls.*.hosts.*"),
];
const JOB: &[Column] = &[
    ("Completions", "spec.completions"),
    ("Succeeded", "status.succeeded"),
    ("Failed", "status.failed"),
    IMAGES,
];
const NODE: &[Column] = &[
    ("Addresses", "status.addresses.*.address"),
    ("Kubelet", "status.nodeInfo.kubeletVersion"),
    ("Runtime", "status.nodeInfo.containerRuntimeVersion"),
    ("OS", "status.nodeInfo.osImage"),
    ("Allocatable", "status.allocatable"),
    ("Pod CIDRs", "spec.podCIDRs.*"),
    ("Taints", "spec.taints.*.key"),
];
const POD: &[Column] = &[
    ("Phase", "status.phase"),
    ("IP", "status.podIPs.*.ip"),
    ("QoS class", "status.qosClass"),
    ("Priority class", "spec.priorityClassName"),
    ("Restart policy", "spec.restartPolicy"),
];
const REPLICATED: &[Column] = &[
    ("Desired", "spec.replicas"),
    ("Ready", "status.readyReplicas"),
    ("Updated", "status.updatedReplicas"),
    ("Strategy", "spec.strategy.type"),
    ("Strategy", "spec.updateStrategy.type"),
    SELECTOR,
    IMAGES,
];
const SECRET: &[Column] = &[("Type", "type"), ("Keys", "data.#")];
const SERVICE: &[Column] = &[
    ("Type", "spec.type"),
    ("Cluster IP", "spec.clusterIPs.*"),
    ("Ports", "spec.ports.*.port"),
    ("Node ports", "spec.ports.*.nodePort"),
    ("Selector", "spec.selector"),
    ("External name", "spec.externalName"),
];
const STORAGE: &[Column] = &[
    ("Phase", "status.phase"),
    ("Requested", "spec.resources.requests.storage"),
    ("Capacity", "status.capacity.storage"),
    ("Capacity", "spec.capacity.storage"),
    ("Access modes", "spec.accessModes.*"),
    ("Reclaim policy", "spec.persistentVolumeReclaimPolicy"),
];
