//! Generates random label selectors, affinity terms and topology spread constraints.

use serde_json::{Value, json};

use super::random::SeededRng;
use super::{APPS, HOST, REGION, ZONE, ZONES};

/// Generates random pod labels.
pub(super) fn pod_labels(rng: &mut SeededRng) -> Value {
    rng.fields(&[("app", 90, APPS), ("tier", 50, &["x", "y"]), ("pod-template-hash", 50, &["h1", "h2"])])
}

/// Generates a label selector for pods.
pub(super) fn pod_selector(rng: &mut SeededRng) -> Value {
    match rng.below(10) {
        0 => json!({}),
        1..6 => json!({"matchLabels": {"app": rng.choose(APPS)}}),
        6 => json!({"matchLabels": rng.fields(&[("app", 100, APPS), ("tier", 60, &["x", "y"])])}),
        _ => json!({"matchExpressions": rng.array(2, pod_expression)}),
    }
}

fn pod_expression(rng: &mut SeededRng) -> Value {
    let key = rng.choose(&["app", "tier"]);
    match rng.choose(&["In", "NotIn", "Exists", "DoesNotExist"]) {
        operator @ ("In" | "NotIn") => {
            let values = if key == "app" { rng.subset(APPS, 60) } else { vec![rng.choose(&["x", "y"])] };
            let values = if values.is_empty() { vec!["a"] } else { values };
            json!({"key": key, "operator": operator, "values": values})
        }
        operator => json!({"key": key, "operator": operator}),
    }
}

/// Generates a `NodeSelectorTerm`.
pub(super) fn node_selector_term(rng: &mut SeededRng) -> Value {
    if rng.chance(12) {
        return json!({"matchFields": [{"key": "metadata.name", "operator": rng.choose(&["In", "In", "NotIn"]),
            "values": [format!("node-{}", rng.below(6))]}]});
    }
    if rng.chance(4) {
        return json!({});
    }
    json!({"matchExpressions": rng.array(2, node_expression)})
}

fn node_expression(rng: &mut SeededRng) -> Value {
    match rng.below(7) {
        0 | 1 => {
            json!({"key": ZONE, "operator": rng.choose(&["In", "NotIn"]), "values": [rng.choose(ZONES)]})
        }
        2 => json!({"key": ZONE, "operator": "In", "values": [rng.choose(ZONES), "z1"]}),
        3 => {
            json!({"key": "gen", "operator": rng.choose(&["Gt", "Lt"]), "values": [rng.choose(&["2", "4"])]})
        }
        4 => {
            json!({"key": rng.choose(&["disk", "gen"]), "operator": rng.choose(&["Exists", "DoesNotExist"])})
        }
        _ => json!({"key": "disk", "operator": rng.choose(&["In", "NotIn"]), "values": ["ssd"]}),
    }
}

/// Picks a node label to use as a `topologyKey`.
pub(super) fn topology_key(rng: &mut SeededRng) -> &'static str {
    rng.choose(&[ZONE, ZONE, HOST, HOST, REGION, "disk", "nowhere"])
}

/// Generates a `PodAffinityTerm`.
pub(super) fn pod_affinity_term(rng: &mut SeededRng) -> Value {
    let mut term = json!({"labelSelector": pod_selector(rng), "topologyKey": topology_key(rng)});
    if rng.chance(20) {
        term["namespaces"] = json!([rng.choose(super::NAMESPACES)]);
    }
    match rng.below(8) {
        0 => term["namespaceSelector"] = json!({}),
        1 => term["namespaceSelector"] = json!({"matchLabels": {"team": rng.choose(&["red", "blue"])}}),
        _ => {}
    }
    match rng.below(12) {
        0 => term["matchLabelKeys"] = json!(["pod-template-hash"]),
        1 => term["mismatchLabelKeys"] = json!(["pod-template-hash"]),
        _ => {}
    }
    term
}

/// Generates a `TopologySpreadConstraint`.
pub(super) fn spread_constraint(rng: &mut SeededRng) -> Value {
    let mut constraint = json!({"maxSkew": rng.choose_number(&[1, 1, 2, 3]), "topologyKey": topology_key(rng),
        "whenUnsatisfiable": rng.choose(&["DoNotSchedule", "ScheduleAnyway"]), "labelSelector": pod_selector(rng)});
    if constraint["whenUnsatisfiable"] == "DoNotSchedule" && rng.chance(30) {
        constraint["minDomains"] = rng.choose_number(&[1, 2, 3, 5]).into();
    }
    for (policy, percent) in [("nodeAffinityPolicy", 40), ("nodeTaintsPolicy", 50)] {
        if rng.chance(percent) {
            constraint[policy] = rng.choose(&["Honor", "Ignore"]).into();
        }
    }
    if rng.chance(20) {
        constraint["matchLabelKeys"] = json!(["pod-template-hash"]);
    }
    constraint
}
