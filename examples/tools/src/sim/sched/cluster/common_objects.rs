//! Generates the supporting objects of every cluster: namespaces, PriorityClasses, a RuntimeClass, Services,
//! workloads and PDBs.

use serde_json::{Value, json};

use super::random::SeededRng;
use super::selectors::pod_selector;
use super::{APPS, InitialObject, NAMESPACES};

/// The names and values of the PriorityClasses. `p-none` has `preemptionPolicy: Never`.
pub(super) const PRIORITIES: &[(&str, i32)] =
    &[("p-low", -5), ("p-1", 10), ("p-2", 20), ("p-3", 1000), ("p-none", 1000)];

pub(super) fn items(rng: &mut SeededRng) -> Vec<InitialObject> {
    let mut items: Vec<_> = PRIORITIES.iter().map(|(name, value)| priority_class(name, *value)).collect();
    items.push(InitialObject::new(
        "/apis/node.k8s.io/v1/runtimeclasses",
        json!({"metadata": {"name": "heavy"}, "handler": "heavy",
            "overhead": {"podFixed": {"cpu": "150m", "memory": "100Mi"}}}),
    ));
    for namespace in NAMESPACES {
        items.extend(namespace_items(rng, namespace));
    }
    items
}

fn priority_class(name: &str, value: i32) -> InitialObject {
    let policy = if name == "p-none" { "Never" } else { "PreemptLowerPriority" };
    let object = json!({"metadata": {"name": name}, "value": value, "preemptionPolicy": policy});
    InitialObject::new("/apis/scheduling.k8s.io/v1/priorityclasses", object)
}

fn namespace_items(rng: &mut SeededRng, name: &str) -> Vec<InitialObject> {
    let labels = rng
        .fields(&[("team", 70, &["red", "blue"]), ("resource.kubernetes.io/admin-access", 100, &["true"])]);
    let mut items = vec![
        InitialObject::new("/api/v1/namespaces", json!({"metadata": {"name": name, "labels": labels}})),
        InitialObject::new(
            format!("/api/v1/namespaces/{name}/serviceaccounts"),
            json!({"metadata": {"name": "default"}}),
        ),
    ];
    for app in APPS {
        if rng.chance(25) {
            let spec = json!({"selector": {"app": app}, "ports": [{"port": 80}]});
            items.push(InitialObject::new(
                format!("/api/v1/namespaces/{name}/services"),
                object_with_spec(app, &spec),
            ));
        }
        if rng.chance(40) {
            items.push(controller(rng, name, app));
        }
        if rng.chance(40) {
            items.push(disruption_budget(rng, name, app));
        }
    }
    items
}

fn object_with_spec(name: &str, spec: &Value) -> Value {
    json!({"metadata": {"name": name}, "spec": spec})
}

fn controller(rng: &mut SeededRng, namespace: &str, app: &str) -> InitialObject {
    let kind = rng.choose(&["replicasets", "statefulsets"]);
    let labels = json!({"app": app});
    let template =
        json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let spec =
        json!({"replicas": 0, "selector": {"matchLabels": labels}, "template": template, "serviceName": "s"});
    InitialObject::new(format!("/apis/apps/v1/namespaces/{namespace}/{kind}"), object_with_spec(app, &spec))
}

fn disruption_budget(rng: &mut SeededRng, namespace: &str, app: &str) -> InitialObject {
    let spec = json!({"minAvailable": 1, "selector": pod_selector(rng)});
    let allowed = rng.choose_number(&[0, 0, 1, 2]);
    let status =
        json!({"disruptionsAllowed": allowed, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1});
    InitialObject::new(
        format!("/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets"),
        object_with_spec(app, &spec),
    )
    .with_status(status)
}
