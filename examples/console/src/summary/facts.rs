//! The fields of each kind that its summary shows.

use serde_json::Value;

use crate::diagnosis::object::plain;

/// Labels and paths. In a path, `*` stands for each item of a list, and a final `#` for the keys of a map.
type Fields = &'static [(&'static str, &'static str)];

const IMAGES: (&str, &str) = ("Images", "spec.template.spec.containers.*.image");
const SELECTOR: (&str, &str) = ("Selector", "spec.selector.matchLabels");
const REPLICATED: Fields = &[
    ("Desired", "spec.replicas"),
    ("Ready", "status.readyReplicas"),
    ("Updated", "status.updatedReplicas"),
    ("Strategy", "spec.strategy.type"),
    ("Strategy", "spec.updateStrategy.type"),
    SELECTOR,
    IMAGES,
];
const POD: Fields = &[
    ("Phase", "status.phase"),
    ("IP", "status.podIPs.*.ip"),
    ("QoS class", "status.qosClass"),
    ("Priority class", "spec.priorityClassName"),
    ("Restart policy", "spec.restartPolicy"),
];
const NODE: Fields = &[
    ("Addresses", "status.addresses.*.address"),
    ("Kubelet", "status.nodeInfo.kubeletVersion"),
    ("Runtime", "status.nodeInfo.containerRuntimeVersion"),
    ("OS", "status.nodeInfo.osImage"),
    ("Allocatable", "status.allocatable"),
    ("Pod CIDRs", "spec.podCIDRs.*"),
    ("Taints", "spec.taints.*.key"),
];
const SERVICE: Fields = &[
    ("Type", "spec.type"),
    ("Cluster IP", "spec.clusterIPs.*"),
    ("Ports", "spec.ports.*.port"),
    ("Node ports", "spec.ports.*.nodePort"),
    ("Selector", "spec.selector"),
    ("External name", "spec.externalName"),
];
const STORAGE: Fields = &[
    ("Phase", "status.phase"),
    ("Requested", "spec.resources.requests.storage"),
    ("Capacity", "status.capacity.storage"),
    ("Capacity", "spec.capacity.storage"),
    ("Access modes", "spec.accessModes.*"),
    ("Reclaim policy", "spec.persistentVolumeReclaimPolicy"),
];
const KINDS: [(&str, Fields); 14] = [
    ("ConfigMap", &[("Keys", "data.#"), ("Binary keys", "binaryData.#")]),
    (
        "CronJob",
        &[
            ("Schedule", "spec.schedule"),
            ("Time zone", "spec.timeZone"),
            ("Last run", "status.lastScheduleTime"),
        ],
    ),
    (
        "DaemonSet",
        &[("Desired", "status.desiredNumberScheduled"), ("Ready", "status.numberReady"), SELECTOR, IMAGES],
    ),
    ("Deployment", REPLICATED),
    (
        "Ingress",
        &[
            ("Class", "spec.ingressClassName"),
            ("Hosts", "spec.rules.*.host"),
            ("TLS hosts", "spec.tls.*.hosts.*"),
        ],
    ),
    (
        "Job",
        &[
            ("Completions", "spec.completions"),
            ("Succeeded", "status.succeeded"),
            ("Failed", "status.failed"),
            IMAGES,
        ],
    ),
    ("Node", NODE),
    ("PersistentVolume", STORAGE),
    ("PersistentVolumeClaim", STORAGE),
    ("Pod", POD),
    ("ReplicaSet", REPLICATED),
    ("Secret", &[("Type", "type"), ("Keys", "data.#")]),
    ("Service", SERVICE),
    ("StatefulSet", REPLICATED),
];

/// Returns the label and text of each field that the object has.
pub(super) fn of(object: &Value) -> Vec<(&'static str, String)> {
    let fields =
        KINDS.iter().filter(|(kind, _)| object["kind"] == *kind).flat_map(|(_, fields)| fields.iter());
    let fields =
        fields.chain(&[("Finalizers", "metadata.finalizers.*"), ("Created", "metadata.creationTimestamp")]);
    let facts = fields.map(|(label, path)| (*label, read(object, path).join(", ")));
    facts.filter(|(_, text)| !text.is_empty()).collect()
}

fn read(value: &Value, path: &str) -> Vec<String> {
    match (path.split_once('.').unwrap_or((path, "")), value) {
        (_, Value::Null) => Vec::new(),
        (("", _), Value::Object(map)) => {
            map.iter().map(|(key, value)| format!("{key}={}", plain(value))).collect()
        }
        (("", _), value) => vec![plain(value)],
        (("#", _), Value::Object(map)) => map.keys().cloned().collect(),
        (("*", rest), Value::Array(items)) => items.iter().flat_map(|item| read(item, rest)).collect(),
        ((field, rest), value) => read(&value[field], rest),
    }
}
