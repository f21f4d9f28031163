use std::sync::Arc;

use fastrand::Rng;
use serde_json::{Value, from_value, json};

use super::DefaultPreemption;
use crate::framework::{Preemption, Profile};
use crate::snapshot::DisruptionBudget;
use crate::{Decision, EquivalenceCache, PodInfo, Snapshot, schedule, testing};

fn pod(name: &str, priority: i32, cpu: &str, extra: Value) -> PodInfo {
    let containers = json!([{"name": "c", "resources": {"requests": {"cpu": cpu}}}]);
    let mut object = json!({"metadata": {"labels": {"app": name.trim_end_matches(char::is_numeric)}},
        "spec": {"priority": priority, "containers": containers}});
    testing::merge(&mut object, extra);
    testing::pod(name, object)
}

/// A snapshot of nodes with 2 CPUs each, and pods given as `(name, priority, cpu, node)`.
fn cluster(nodes: &[&str], pods: &[(&str, i32, &str, &str)]) -> Snapshot {
    let mut snapshot = Snapshot::new();
    for name in nodes {
        let node = json!({"metadata": {"labels": {"zone": name}}, "status": {"allocatable": {"cpu": "2", "pods": "10"}}});
        snapshot.upsert_node(Arc::new(testing::node(name, node)));
    }
    for (name, priority, cpu, node) in pods {
        snapshot.assume(&pod(name, *priority, cpu, json!({})), &(*node).into());
    }
    snapshot
}

fn decide(snapshot: &Snapshot, pod: &PodInfo) -> Decision {
    schedule(snapshot, pod, &Profile::default(), &mut Rng::with_seed(3))
}

#[track_caller]
fn check(snapshot: &Snapshot, pod: &PodInfo, node: &str, victims: &[&str]) {
    let Preemption { node: found, victims: evicted, .. } = decide(snapshot, pod).preemption.unwrap();
    let evicted: Vec<_> = evicted.iter().map(|key| key.trim_start_matches("ns/")).collect();
    assert_eq!((snapshot.view(found).name(), evicted.as_slice()), (node, victims));
}

fn budget(app: &str, allowed: i32) -> DisruptionBudget {
    DisruptionBudget::parse(&from_value(json!({"metadata": {}, "spec": {"selector": {"matchLabels": {"app": app}}},
        "status": {"disruptionsAllowed": allowed, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1}})).unwrap())
}

#[test]
fn preemption_picks_least_disruptive_victims() {
    let preemptor = pod("p", 100, "2", json!({}));
    // The highest victim priority is compared first, then the sum of priorities, then the number of victims.
    check(
        &cluster(&["a", "b"], &[("x1", 5, "1", "a"), ("y1", 4, "1", "b"), ("y2", 4, "1", "b")]),
        &preemptor,
        "b",
        &["y1", "y2"],
    );
    check(
        &cluster(
            &["a", "b"],
            &[("x1", 5, "1", "a"), ("x2", 4, "1", "a"), ("y1", 5, "1", "b"), ("y2", 3, "1", "b")],
        ),
        &preemptor,
        "b",
        &["y1", "y2"],
    );
    check(
        &cluster(&["a", "b"], &[("x1", 5, "1", "a"), ("x2", -5, "1", "a"), ("y1", 5, "2", "b")]),
        &preemptor,
        "b",
        &["y1"],
    );
    // Only the necessary pods are evicted; higher-priority pods are reprieved.
    let small = pod("p", 100, "1", json!({}));
    check(&cluster(&["a"], &[("x1", 5, "1", "a"), ("x2", 4, "1", "a")]), &small, "a", &["x2"]);
}

#[test]
fn preemption_prefers_later_started_victims() {
    let mut snapshot = cluster(&["a", "b"], &[]);
    for (name, node, start) in [("old", "a", "2026-01-01T00:00:00Z"), ("young", "b", "2026-01-02T00:00:00Z")]
    {
        let victim = pod(name, 1, "2", json!({"status": {"startTime": start}}));
        snapshot.assume(&victim, &node.into());
    }
    check(&snapshot, &pod("p", 100, "1", json!({})), "b", &["young"]);
}

#[test]
fn preemption_avoids_pdb_violations() {
    let mut snapshot = cluster(&["a", "b"], &[("x1", 1, "2", "a"), ("y1", 50, "2", "b")]);
    let preemptor = pod("p", 100, "1", json!({}));
    check(&snapshot, &preemptor, "a", &["x1"]);
    snapshot.set_budget("ns", "x", budget("x", 0));
    check(&snapshot, &preemptor, "b", &["y1"]);
    snapshot.set_budget("ns", "y", budget("y", 0));
    check(&snapshot, &preemptor, "a", &["x1"]);
    snapshot.set_budget("ns", "x", budget("x", 1));
    snapshot.remove_budget("ns", "y");
    check(&snapshot, &preemptor, "a", &["x1"]);
    // Within a node, the pod covered by a PDB is reprieved even though the other has higher priority.
    let mut snapshot = cluster(&["a"], &[("x1", 1, "1", "a"), ("y1", 50, "1", "a")]);
    snapshot.set_budget("ns", "x", budget("x", 0));
    check(&snapshot, &preemptor, "a", &["y1"]);
}

#[test]
fn preemption_cache_invalidates_on_pdb_or_nomination_change() {
    let mut snapshot = cluster(&["a", "b"], &[("x1", 1, "2", "a"), ("y1", 50, "2", "b")]);
    let mut reuse = EquivalenceCache::default();
    let mut check = |snapshot: &Snapshot, name: &str, expected: Option<&str>| {
        let pod = pod(name, 100, "1", json!({"metadata": {"labels": {}}}));
        let profile = Profile::default();
        let decision = reuse.schedule(snapshot, &pod, &profile, &mut Rng::with_seed(3));
        assert_eq!(decision, decide(snapshot, &pod), "{name}: nothing is remembered wrongly");
        let node = decision.preemption.map(|preemption| snapshot.view(preemption.node).name());
        assert_eq!(node, expected, "{name}");
    };
    check(&snapshot, "p1", Some("a"));
    snapshot.set_budget("ns", "x", budget("x", 0));
    check(&snapshot, "p2", Some("b"));
    snapshot.remove_budget("ns", "x");
    check(&snapshot, "p3", Some("a"));
    // Pods of equal priority are nominated for both CPUs of node `a`.
    for (nominated, node) in [("first", "a"), ("second", "a"), ("third", "b")] {
        snapshot.nominate(Arc::new(pod(nominated, 100, "1", json!({}))), node.into());
    }
    check(&snapshot, "p4", Some("b"));
    check(&snapshot, "first", Some("a"));
    check(&snapshot, "p5", Some("b"));
    snapshot.nominate(Arc::new(pod("fourth", 100, "1", json!({}))), "b".into());
    check(&snapshot, "p6", None);
    snapshot.withdraw_nomination("ns/second");
    check(&snapshot, "p7", Some("a"));
}

#[test]
fn preemption_dry_run_evaluates_anti_affinity() {
    let anti = json!({"spec": {"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [
        {"labelSelector": {"matchLabels": {"app": "x"}}, "topologyKey": "zone"}]}}}});
    let snapshot = cluster(&["a"], &[("x1", 1, "100m", "a"), ("y1", 1, "100m", "a")]);
    let preemptor = pod("p", 100, "1", anti);
    check(&snapshot, &preemptor, "a", &["x1"]);
    assert_eq!(
        decide(&cluster(&["a"], &[("x1", 200, "100m", "a"), ("y1", 1, "100m", "a")]), &preemptor).message(),
        "0/1 nodes are available: 1 node(s) didn't match pod anti-affinity rules. no new claims to deallocate, preemption: 0/1 nodes are available: \
         1 node(s) didn't match pod anti-affinity rules."
    );
}

#[test]
fn preemption_respects_nominated_pods() {
    let mut snapshot = cluster(&["a", "b"], &[("x1", 1, "2", "a"), ("y1", 1, "2", "b")]);
    let first = pod("first", 100, "2", json!({}));
    snapshot.nominate(Arc::new(first.clone()), "a".into());
    check(&snapshot, &pod("second", 100, "2", json!({})), "b", &["y1"]);
    // A higher-priority pod may take the nominated node.
    snapshot.set_budget("ns", "y", budget("y", 0));
    check(&snapshot, &pod("third", 101, "2", json!({})), "a", &["x1"]);
    snapshot.withdraw_nomination("ns/first");
    check(&snapshot, &pod("second", 100, "2", json!({})), "a", &["x1"]);
}

#[test]
fn preemptor_is_ineligible_while_its_victims_terminate() {
    let terminating = |reason: &str| {
        json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"},
            "status": {"conditions": [{"type": "DisruptionTarget", "status": "True", "reason": reason}]}})
    };
    let waiting = pod("p", 100, "2", json!({"status": {"nominatedNodeName": "a"}}));
    for (reason, waits) in [("PreemptionByScheduler", true), ("EvictionByEvictionAPI", false)] {
        let mut snapshot = cluster(&["a"], &[]);
        snapshot.assume(&pod("x1", 1, "2", terminating(reason)), &"a".into());
        let decision = decide(&snapshot, &waiting);
        assert_eq!(decision.preemption.is_none(), waits, "{reason}");
        let eligible =
            !decision.message().ends_with("not eligible due to a terminating pod on the nominated node.");
        assert_eq!(eligible, !waits, "{reason}");
    }
}

#[test]
fn preemption_candidate_count_follows_percentage_and_minimum() {
    let parse = |args: Value| DefaultPreemption::from_args(&args).map_err(|error| error.to_string());
    assert_eq!(parse(Value::Null), Ok(DefaultPreemption::default()));
    assert_eq!(parse(json!({"minCandidateNodesAbsolute": 7})).unwrap().num_candidates(1000), 100);
    assert_eq!(DefaultPreemption::default().num_candidates(50), 50);
    assert_eq!(
        parse(json!({"minCandidateNodesPercentage": 50, "minCandidateNodesAbsolute": 0}))
            .unwrap()
            .num_candidates(1000),
        500
    );
}
