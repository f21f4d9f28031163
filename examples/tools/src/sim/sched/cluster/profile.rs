//! Generates random scheduler profiles.

use serde_json::{Value, json};

use super::random::SeededRng;
use super::selectors::node_selector_term;
use super::{HOST, ZONE};

/// Generates a scheduler profile, which is upstream's default half of the time.
pub(super) fn profile(rng: &mut SeededRng) -> Value {
    let mut args = Vec::new();
    if rng.chance(50) {
        return json!({"schedulerName": "default-scheduler"});
    }
    let mut add = |name: &str, value: Value| args.push(json!({"name": name, "args": value}));
    if rng.chance(60) {
        add("NodeResourcesFit", json!({"scoringStrategy": scoring_strategy(rng)}));
    }
    if rng.chance(30) {
        add(
            "InterPodAffinity",
            json!({"hardPodAffinityWeight": rng.choose_number(&[0, 5, 100]),
            "ignorePreferredTermsOfExistingPods": rng.chance(50)}),
        );
    }
    if rng.chance(40) {
        let constraints = json!([{"maxSkew": rng.choose_number(&[1, 3]), "topologyKey": rng.choose(&[ZONE, HOST, "disk"]),
            "whenUnsatisfiable": rng.choose(&["ScheduleAnyway", "DoNotSchedule"])}]);
        add("PodTopologySpread", json!({"defaultingType": "List", "defaultConstraints": constraints}));
    }
    if rng.chance(20) {
        let preferred = json!([{"weight": 7, "preference": node_selector_term(rng)}]);
        add(
            "NodeAffinity",
            json!({"addedAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}),
        );
    }
    if rng.chance(30) {
        let resources = json!([{"name": "cpu", "weight": 1}, {"name": rng.choose(&["memory", "example.com/gpu"]), "weight": 1}]);
        add("NodeResourcesBalancedAllocation", json!({"resources": resources}));
    }
    json!({"schedulerName": "default-scheduler", "pluginConfig": args})
}

fn scoring_strategy(rng: &mut SeededRng) -> Value {
    let mut resources = json!([{"name": "cpu", "weight": rng.choose_number(&[1, 3])}, {"name": "memory", "weight": rng.choose_number(&[1, 2])}]);
    if let Some(list) = resources.as_array_mut().filter(|_| rng.chance(50)) {
        list.push(json!({"name": "example.com/gpu", "weight": 5}));
    }
    match rng.choose(&["LeastAllocated", "MostAllocated", "RequestedToCapacityRatio"]) {
        kind @ "RequestedToCapacityRatio" => {
            let shape = json!([{"utilization": 0, "score": rng.choose_number(&[0, 10])},
                {"utilization": rng.choose_number(&[40, 70]), "score": rng.choose_number(&[3, 8])}, {"utilization": 100, "score": rng.choose_number(&[0, 10])}]);
            json!({"type": kind, "resources": resources, "requestedToCapacityRatio": {"shape": shape}})
        }
        kind => json!({"type": kind, "resources": resources}),
    }
}
