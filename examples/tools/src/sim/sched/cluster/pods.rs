//! Generates random bound and pending pods.

use serde_json::{Value, json};

use super::random::SeededRng;
use super::selectors::{node_selector_term, pod_affinity_term, pod_labels, spread_constraint};
use super::{APPS, IMAGES, InitialObject, NAMESPACES, SchedulingFeatureSet, ZONE, ZONES, devices, storage};

/// Generates a pod that is bound to a node. Its requests may exceed the node's capacity, because no kubelet
/// admits it.
pub(super) fn bound(
    rng: &mut SeededRng,
    theme: SchedulingFeatureSet,
    index: usize,
    nodes: usize,
) -> InitialObject {
    let mut pod = pod(rng, theme, &format!("old-{index}"));
    let spec = &mut pod["spec"];
    spec["nodeName"] = format!("node-{}", rng.below(nodes)).into();
    if rng.chance(10) {
        spec["terminationGracePeriodSeconds"] = 30.into();
    }
    let namespace = pod["metadata"]["namespace"].as_str().unwrap_or_default();
    let item = InitialObject::new(format!("/api/v1/namespaces/{namespace}/pods"), pod.clone());
    let phase = if rng.chance(4) { "Succeeded" } else { "Running" };
    // Start times are unique, because upstream's preemption orders pods with equal start times arbitrarily.
    let started = format!("2026-01-01T{:02}:{:02}:{:02}Z", rng.below(24), index / 60, index % 60);
    item.with_status(json!({"phase": phase, "startTime": started}))
}

/// Generates a pending pod, occasionally with a scheduling gate.
pub(super) fn pending(rng: &mut SeededRng, theme: SchedulingFeatureSet, index: usize) -> Value {
    let mut pod = pod(rng, theme, &format!("new-{index}"));
    if rng.chance(2) {
        pod["spec"]["schedulingGates"] = json!([{"name": "example.com/wait"}]);
    }
    pod
}

fn pod(rng: &mut SeededRng, theme: SchedulingFeatureSet, name: &str) -> Value {
    let namespace = rng.choose(NAMESPACES);
    let mut metadata = json!({"name": name, "namespace": namespace, "labels": pod_labels(rng)});
    if rng.chance(25) {
        metadata["ownerReferences"] = owner_references(rng);
    }
    let mut spec = json!({"terminationGracePeriodSeconds": 0, "automountServiceAccountToken": false});
    if rng.chance(if theme == SchedulingFeatureSet::Preemption { 85 } else { 15 }) {
        let class = if rng.chance(5) { "p-none" } else { rng.choose(&["p-low", "p-1", "p-1", "p-2", "p-3"]) };
        spec["priorityClassName"] = class.into();
    }
    add_containers(rng, &mut spec);
    add_placement_constraints(rng, &mut spec);
    if theme == SchedulingFeatureSet::Volumes {
        storage::add_volumes(rng, &mut spec);
    }
    if theme == SchedulingFeatureSet::Devices {
        devices::add_resource_claims(rng, &mut spec);
    }
    json!({"metadata": metadata, "spec": spec})
}

fn owner_references(rng: &mut SeededRng) -> Value {
    let kind = rng.choose(&["ReplicaSet", "StatefulSet"]);
    json!([{"apiVersion": "apps/v1", "kind": kind, "name": rng.choose(APPS), "uid": "u", "controller": true}])
}

fn add_containers(rng: &mut SeededRng, spec: &mut Value) {
    let has_pod_level_resources = rng.chance(8);
    let make_container = |rng: &mut SeededRng, name: &str, sidecar: bool| {
        let mut container = json!({"name": name, "image": rng.choose(IMAGES)});
        if !has_pod_level_resources {
            container["resources"] = resources(rng);
        }
        if sidecar {
            container["restartPolicy"] = "Always".into();
        }
        container
    };
    let count = 1 + rng.below(2);
    spec["containers"] = (0..count).map(|index| make_container(rng, &format!("c{index}"), false)).collect();
    if rng.chance(25) {
        let count = 1 + rng.below(3);
        spec["initContainers"] = (0..count)
            .map(|index| {
                let sidecar = rng.chance(50);
                make_container(rng, &format!("i{index}"), sidecar)
            })
            .collect();
    }
    if has_pod_level_resources {
        spec["resources"] =
            json!({"requests": rng.fields(&[("cpu", 80, &["100m", "2"]), ("memory", 80, &["64Mi", "1Gi"])])});
    }
    if rng.chance(12) {
        let port = rng.choose_number(&[8080, 8081]);
        let protocol = rng.choose(&["TCP", "TCP", "UDP"]);
        spec["containers"][0]["ports"] = json!([{"containerPort": port, "hostPort": port, "protocol": protocol,
            "hostIP": rng.choose(&["", "127.0.0.1", "0.0.0.0", "10.0.0.1"])}]);
    }
    if rng.chance(8) {
        spec["runtimeClassName"] = "heavy".into();
    }
}

fn resources(rng: &mut SeededRng) -> Value {
    let mut requests = rng.fields(&[
        ("cpu", 70, &["0", "100m", "250m", "500m", "1", "1.5", "3"]),
        ("memory", 70, &["0", "64Mi", "200M", "512Mi", "1Gi", "3Gi"]),
        ("ephemeral-storage", 8, &["1Gi", "20Gi"]),
    ]);
    let mut limits = json!({});
    if rng.chance(8) {
        requests["example.com/gpu"] = rng.choose(&["1", "2"]).into();
        limits["example.com/gpu"] = requests["example.com/gpu"].clone();
    }
    if rng.chance(3) {
        requests["hugepages-2Mi"] = "2Mi".into();
        limits["hugepages-2Mi"] = "2Mi".into();
        requests["cpu"] = "100m".into();
    }
    json!({"requests": requests, "limits": limits})
}

fn add_placement_constraints(rng: &mut SeededRng, spec: &mut Value) {
    if rng.chance(8) {
        spec["nodeSelector"] = rng.fields(&[("disk", 70, &["ssd", "hdd"]), (ZONE, 50, ZONES)]);
    }
    if rng.chance(15) {
        spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]["nodeSelectorTerms"] =
            rng.array(2, node_selector_term);
    }
    if rng.chance(20) {
        spec["affinity"]["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] = rng.array(
            3,
            |rng| json!({"weight": rng.choose_number(&[1, 10, 100]), "preference": node_selector_term(rng)}),
        );
    }
    for (kind, required, preferred) in [("podAffinity", 10, 20), ("podAntiAffinity", 12, 20)] {
        if rng.chance(required) {
            spec["affinity"][kind]["requiredDuringSchedulingIgnoredDuringExecution"] =
                rng.array(2, pod_affinity_term);
        }
        if rng.chance(preferred) {
            spec["affinity"][kind]["preferredDuringSchedulingIgnoredDuringExecution"] = rng.array(
                2,
                |rng| json!({"weight": rng.choose_number(&[1, 20, 100]), "podAffinityTerm": pod_affinity_term(rng)}),
            );
        }
    }
    if rng.chance(30) {
        let mut constraints = rng.array(2, spread_constraint);
        if let Some(list) = constraints.as_array_mut() {
            list.dedup_by_key(|constraint| {
                format!("{}{}", constraint["topologyKey"], constraint["whenUnsatisfiable"])
            });
        }
        spec["topologySpreadConstraints"] = constraints;
    }
    if rng.chance(35) {
        spec["tolerations"] = rng.array(3, toleration);
    }
}

fn toleration(rng: &mut SeededRng) -> Value {
    let key = rng.choose(&["dedicated", "flaky", "node.kubernetes.io/unschedulable", "size"]);
    let effect = rng.choose(&["", "NoSchedule", "PreferNoSchedule", "NoExecute"]);
    match rng.below(4) {
        0 if rng.chance(30) => json!({"operator": "Exists"}),
        0 | 1 => json!({"key": key, "operator": "Exists", "effect": effect}),
        _ => json!({"key": key, "operator": "Equal", "value": rng.choose(&["a", "b", ""]), "effect": effect}),
    }
}
