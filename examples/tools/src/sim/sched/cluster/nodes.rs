//! Generates random nodes.

use serde_json::{Value, json};

use super::random::SeededRng;
use super::{HOST, IMAGES, InitialObject, REGION, ZONE, ZONES};

/// Generates the node `node-{index}`.
pub(super) fn node(rng: &mut SeededRng, index: usize) -> InitialObject {
    let name = format!("node-{index}");
    let mut labels = rng.fields(&[
        (ZONE, 90, ZONES),
        (REGION, 50, &["r0", "r1"]),
        ("disk", 60, &["ssd", "hdd"]),
        ("gen", 50, &["1", "3", "5", "7", "x"]),
    ]);
    if rng.chance(93) {
        labels[HOST] = name.as_str().into();
    }
    let allocatable = allocatable(rng);
    let images: Vec<_> = rng.subset(IMAGES, 40).into_iter().map(|name| image(rng, name)).collect();
    let unschedulable = rng.chance(7);
    // Admission adds a not-ready taint to a new node, so the taints are set by a patch after creation.
    let taints = if rng.chance(35) { rng.array(2, taint) } else { Value::Null };
    let object = json!({"metadata": {"name": name, "labels": labels},
        "spec": {"unschedulable": unschedulable},
        "status": {"capacity": allocatable, "allocatable": allocatable, "images": images}});
    let spec = Some(json!({"taints": dedup_taints(taints)}));
    InitialObject { spec, ..InitialObject::new("/api/v1/nodes", object) }
}

fn allocatable(rng: &mut SeededRng) -> Value {
    let mut allocatable = rng.fields(&[
        ("cpu", 100, &["1", "2", "4", "8", "1500m", "3900m"]),
        ("memory", 100, &["1Gi", "2Gi", "4Gi", "8Gi", "4000000k", "3999999999"]),
        ("pods", 100, &["2", "4", "8", "110", "110"]),
        ("ephemeral-storage", 80, &["10Gi", "100Gi"]),
        ("example.com/gpu", 30, &["0", "1", "4"]),
        ("hugepages-2Mi", 20, &["0", "64Mi"]),
    ]);
    if rng.chance(3) {
        allocatable["cpu"] = "0".into();
    }
    allocatable
}

fn image(rng: &mut SeededRng, name: &str) -> Value {
    let full = if name.rfind(':') > name.rfind('/') { name.to_owned() } else { format!("{name}:latest") };
    json!({"names": [full], "sizeBytes": rng.choose_number(&[1_000_000, 30_000_000, 400_000_000, 900_000_001, 3_000_000_000])})
}

fn taint(rng: &mut SeededRng) -> Value {
    json!({
        "key": rng.choose(&["dedicated", "flaky", "node.kubernetes.io/not-ready", "size"]),
        "value": rng.choose(&["", "a", "b", "10"]),
        "effect": rng.choose(&["NoSchedule", "PreferNoSchedule", "PreferNoSchedule", "NoExecute"]),
    })
}

/// Removes duplicate taints, because a node's taints must be unique by key and effect.
fn dedup_taints(taints: Value) -> Value {
    let Value::Array(mut list) = taints else { return taints };
    list.dedup_by_key(|taint| format!("{}{}", taint["key"], taint["effect"]));
    list.into()
}
