use serde_json::{Value, json};

use super::*;
use crate::config::settings::DeclaredSettings;
use crate::config::{MachineConfig, ResolvedSettings};
use crate::host::headroom::Headroom;
use crate::host::local_node::LocalNode;
use crate::resolve::settings::{SettingSources, SettingsSpec, committed, desired};
use crate::state::rollout::{LocalRollout, NodeFacts};

fn settings(values: &Value) -> ResolvedSettings {
    serde_json::from_value(values.clone()).unwrap()
}

fn eviction(memory: &str) -> Value {
    json!({"eviction-hard": {"memory.available": memory}})
}

fn worker() -> NodeFacts {
    let capacity = json!({"cpu": "2", "memory": "4Gi"});
    let node = json!({"name": "w", "addresses": ["192.0.2.5"], "capacity": capacity, "isMachine": true});
    serde_json::from_value(node).unwrap()
}

fn check_change(old: &Value, new: &Value, node: NodeFacts) -> Result<(), String> {
    let headroom = Headroom { signal: "memory.available", available: 1 << 30, capacity: 4 << 30 };
    check(&settings(old), &settings(new), &[node], "w", &[headroom]).map_err(|error| error.to_string())
}

/// Starts the node `one` with these settings, and returns the values of its trial.
fn start(requested: &Value, local: &mut LocalRollout) -> Value {
    let committed = ResolvedSettings::default();
    let proposal =
        Proposal { invalid: Vec::new(), node: "one".into(), committed, requested: settings(requested) };
    proposal.review(local, &[]);
    proposal.stage(local);
    json!(local.trial_values())
}

#[test]
fn rollout_refuses_settings_that_a_node_cannot_meet() {
    for (new, cause) in [
        (eviction("100Gi"), "has 4Gi of memory"),
        (eviction("50%"), "would evict"),
        (json!({"system-reserved": {"memory": "4000Mi"}}), "has 4Gi of memory"),
        (json!({"system-reserved": {"cpu": "500"}}), "has 2 of cpu"),
        (json!({"virtual-ip": "192.0.2.5"}), "address of node w"),
        (json!({"load-balancer-range": ["192.0.2.1", "192.0.2.5"]}), "address of node w"),
    ] {
        let error = check_change(&json!({}), &new, worker()).unwrap_err();
        assert!(error.contains(cause), "{error}");
        assert_eq!(check_change(&new, &new, worker()), Ok(()));
    }
}

#[test]
fn rollout_accepts_partial_repair_and_overridden_threshold() {
    assert_eq!(check_change(&eviction("100Gi"), &eviction("10Gi"), worker()), Ok(()));

    let overriding = NodeFacts { overrides: ["evictionHard".into()].into(), ..worker() };
    assert_eq!(check_change(&json!({}), &eviction("100Gi"), overriding), Ok(()));
}

#[test]
fn rejected_value_stays_rejected_until_it_changes() {
    let mut local = LocalRollout { nodes: vec![worker()].into(), ..LocalRollout::default() };
    assert_eq!(start(&eviction("1Gi"), &mut local), eviction("1Gi"));

    local.fail("pressure");
    assert_eq!(start(&eviction("1Gi"), &mut local), Value::Null);
    assert_eq!(start(&eviction("1Mi"), &mut local), eviction("1Mi"));
    assert!(local.rejected.is_empty());
}

#[test]
fn start_does_not_try_a_postponed_change() {
    let postponed = serde_json::from_value(eviction("1Gi")).unwrap();
    let mut local = LocalRollout { nodes: vec![worker()].into(), postponed, ..LocalRollout::default() };

    assert_eq!(start(&eviction("1Gi"), &mut local), Value::Null);
    assert_eq!(start(&eviction("1Mi"), &mut local), eviction("1Mi"));
}

#[test]
fn pod_network_gets_its_own_rollout() {
    let mut local = LocalRollout { nodes: vec![worker()].into(), ..LocalRollout::default() };
    let both = json!({"pod-network": "vxlan", "gateway-api": true});
    assert_eq!(start(&both, &mut local), json!({"gateway-api": true}));

    local.fail("broken");
    assert_eq!(start(&both, &mut local), json!({"pod-network": "vxlan"}));
}

#[test]
fn change_and_reset_are_published_only_once_accepted() {
    let spec = |values: &Value| {
        let machine = MachineConfig::example(|machine| {
            machine.cluster = serde_json::from_value(values.clone()).unwrap()
        });
        SettingsSpec::new(&machine, &LocalNode::detect(&machine), SettingSources::new(&machine, None))
    };
    let stored = desired(&spec(&json!({"gateway-api": true})), None).0;
    let changed = spec(&eviction("1Gi"));
    assert_eq!(committed(&changed, stored.clone(), &DeclaredSettings::new()).0, stored);

    let changes = Proposal::new(&changed, &stored).changes();
    assert_eq!(committed(&changed, stored, &changes).0.settings(), changed.cluster);
}
