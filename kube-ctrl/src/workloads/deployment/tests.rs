use super::create_failure::report;
use super::plan::plan;
use super::strategy::RolloutBounds;
use super::{DeploymentReconcileInput, history, replica_sets::PlannedReplicaSets, rollout, scale, template};
use crate::error::Error;
use crate::runner::{Action, Object};
use crate::workloads::claim::ClaimedObjects;
use crate::workloads::pod_template;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, DeploymentSpec, ReplicaSet};
use kube_ctrl_informer::Field;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::sync::Arc;

fn now() -> Timestamp {
    "2026-01-01T00:10:00Z".parse().unwrap()
}

fn spec(replicas: i32, surge: Value, unavailable: Value) -> DeploymentSpec {
    serde_json::from_value(json!({
        "replicas": replicas,
        "selector": {"matchLabels": {"app": "web"}},
        "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}},
        "template": {"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": "demo:2"}]}},
    }))
    .unwrap()
}

fn deployment(spec: DeploymentSpec) -> Deployment {
    let mut deployment: Deployment = serde_json::from_value(json!({
        "metadata": {"name": "web", "namespace": "ns", "uid": "d", "generation": 1, "resourceVersion": "1"},
    }))
    .unwrap();
    deployment.spec = Field::of(spec);
    deployment
}

/// Builds a ReplicaSet whose age and revision follow from the length of its name. It matches the Deployment's
/// template if `image` is `demo:2`.
fn replica_set(name: &str, image: &str, size: i32, available: i32, max: i32) -> ReplicaSet {
    serde_json::from_value(json!({
        "metadata": {
            "name": name, "namespace": "ns", "uid": name, "creationTimestamp": format!("2026-01-01T00:0{}:00Z", name.len()),
            "annotations": {"deployment.kubernetes.io/revision": name.len().to_string(),
                            "deployment.kubernetes.io/desired-replicas": max.to_string(),
                            "deployment.kubernetes.io/max-replicas": max.to_string()},
        },
        "spec": {
            "replicas": size, "selector": {"matchLabels": {"app": "web"}},
            "template": {"metadata": {"labels": {"app": "web", "pod-template-hash": name}},
                         "spec": {"containers": [{"name": "c", "image": image}]}},
        },
        "status": {"replicas": size, "availableReplicas": available, "readyReplicas": available},
    }))
    .unwrap()
}

fn view(deployment: Deployment, sets: Vec<ReplicaSet>) -> DeploymentReconcileInput {
    let owned = sets.into_iter().map(Arc::new).collect();
    let claim = ClaimedObjects { owned, adopt: Vec::new(), release: Vec::new() };
    DeploymentReconcileInput {
        deployment: Arc::new(deployment),
        claim,
        same_name_replica_set: None,
        sets_with_running_pods: Vec::new(),
    }
}

#[test]
fn max_surge_rounds_up_and_max_unavailable_rounds_down() {
    let check = |replicas, surge: Value, unavailable: Value, expected: (i32, i32)| {
        let bounds = RolloutBounds::from_spec(&spec(replicas, surge.clone(), unavailable.clone()));
        assert_eq!((bounds.max_surge, bounds.max_unavailable), expected, "{replicas} {surge} {unavailable}");
    };
    check(10, json!("25%"), json!("25%"), (3, 2));
    check(3, json!("25%"), json!("25%"), (1, 0));
    check(1, json!("25%"), json!("25%"), (1, 0));
    check(1, json!(0), json!("25%"), (0, 1));
    check(4, json!("0%"), json!("0%"), (0, 1));
    check(2, json!(1), json!(5), (1, 2));
    check(0, json!(1), json!(1), (1, 0));
}

#[test]
fn template_hash_is_stable_and_changes_with_collision_count() {
    let template = spec(1, json!(1), json!(1)).template;
    let hash = pod_template::hash(&template, None);
    assert_eq!(hash, pod_template::hash(&template.clone(), None));
    assert_ne!(hash, pod_template::hash(&template, Some(1)));
    assert_ne!(pod_template::hash(&template, Some(2)), pod_template::hash(&template, Some(1)));
    assert!(!hash.is_empty() && hash.bytes().all(|byte| b"bcdfghjklmnpqrstvwxz2456789".contains(&byte)));
}

#[test]
fn new_deployment_creates_replicaset() {
    let view = view(deployment(spec(3, json!("25%"), json!("25%"))), vec![]);
    let plan = plan(&view, now());
    let Some(Action::Create(Object::ReplicaSet(set), _)) = plan.actions.first() else { panic!("{plan:?}") };
    assert_eq!(set.spec.given().unwrap().replicas, Some(3));
    let annotations = set.metadata.annotations.as_ref().unwrap();
    assert_eq!(annotations["deployment.kubernetes.io/revision"], "1");
    assert_eq!(annotations["deployment.kubernetes.io/desired-replicas"], "3");
    assert_eq!(annotations["deployment.kubernetes.io/max-replicas"], "4");
    let hash = &set.metadata.labels.as_ref().unwrap()["pod-template-hash"];
    assert_eq!(set.metadata.name.as_ref().unwrap(), &format!("web-{hash}"));
    assert_eq!(set.spec.given().unwrap().selector.match_labels.as_ref().unwrap()["pod-template-hash"], *hash);
}

#[test]
fn replicaset_name_conflict_increments_collision_count() {
    let mut view = view(deployment(spec(3, json!(1), json!(0))), vec![]);
    let exists = || Err(Error::AlreadyExists(Box::default()));
    assert_eq!(report(&view, &exists(), now()).actions, [], "nobody we know of: look again");
    view.same_name_replica_set = Some(Arc::new(replica_set("x", "other", 1, 1, 1)));
    let reported = report(&view, &exists(), now());
    let [Action::Amend(patch)] = reported.actions.as_slice() else { panic!("{reported:?}") };
    assert_eq!(patch.body, json!({"status": {"collisionCount": 1}}));
}

fn sizes(sets: &PlannedReplicaSets<'_>) -> Vec<i32> {
    sets.all().map(super::replica_sets::spec_replicas).collect()
}

#[test]
fn deployment_scaling_during_rollout_is_proportional() {
    // The arguments are the sizes of the old (`aa`) and new (`bbb`) ReplicaSets, the Deployment's replicas
    // before and after, and the expected sizes.
    let check = |before: [i32; 2], from: i32, to: i32, expected: [i32; 2]| {
        let spec = spec(to, json!(0), json!(1));
        let sets = vec![
            replica_set("aa", "demo:1", before[0], before[0], from),
            replica_set("bbb", "demo:2", before[1], 0, from),
        ];
        let view = view(deployment(spec.clone()), sets);
        let mut sets = PlannedReplicaSets::new(&view, &spec);
        assert!(scale::is_scaling_event(&sets));
        scale::scale(&mut sets);
        assert_eq!(sizes(&sets), expected, "{before:?} {from} {to}");
    };
    check([5, 5], 10, 20, [10, 10]);
    check([8, 2], 10, 20, [16, 4]);
    check([6, 4], 10, 5, [3, 2]);
    check([3, 1], 4, 0, [0, 0]);
    check([5, 5], 10, 11, [5, 6]);
}

#[test]
fn revision_history_limit_deletes_oldest_replicasets() {
    let mut spec = spec(1, json!(1), json!(0));
    spec.revision_history_limit = Some(1);
    let mut old: Vec<ReplicaSet> =
        ["a", "aa", "aaa"].iter().map(|name| replica_set(name, "demo:1", 0, 0, 1)).collect();
    let mut newest = replica_set("bbbb", "demo:2", 1, 1, 1);
    history::set_replicas_annotations(&mut newest, RolloutBounds::from_spec(&spec));
    old.push(newest);
    let mut deployment = deployment(spec);
    deployment.metadata.annotations = Some([("deployment.kubernetes.io/revision".into(), "4".into())].into());
    deployment.status = serde_json::from_value(json!({
        "observedGeneration": 1, "replicas": 1, "updatedReplicas": 1, "availableReplicas": 1, "readyReplicas": 1,
    }))
    .unwrap();
    let plan = plan(&view(deployment, old), now());
    let deleted: Vec<&str> = plan
        .actions
        .iter()
        .filter_map(|action| match action {
            Action::Delete(delete) => Some(delete.target.key.name.as_str()),
            _ => None,
        })
        .collect();
    assert_eq!(deleted, ["a", "aa"]);
}

/// The total and available replicas of a simulated ReplicaSet.
#[derive(Clone, Debug)]
struct SimulatedReplicaSet {
    size: i32,
    available: i32,
}

proptest! {
    /// However pods become available or fail between steps, a rollout never exceeds `maxSurge` and never
    /// scales available pods below the minimum.
    #[test]
    fn rollout_respects_max_surge_and_max_unavailable(
        replicas in 1i32..12,
        surge in 0i32..5,
        unavailable in 0i32..5,
        chances in proptest::collection::vec((0usize..2, -2i32..4), 1..60),
    ) {
        let spec = spec(replicas, json!(surge), json!(unavailable));
        let bounds = RolloutBounds::from_spec(&spec);
        let mut old = SimulatedReplicaSet { size: replicas, available: replicas };
        let mut new = SimulatedReplicaSet { size: 0, available: 0 };
        for (which, change) in chances {
            let sets = vec![
                replica_set("aa", "demo:1", old.size, old.available, replicas),
                replica_set("bbb", "demo:2", new.size, new.available, replicas),
            ];
            let view = view(deployment(spec.clone()), sets);
            let mut sets = PlannedReplicaSets::new(&view, &spec);
            let before = sets.total_available();
            if !rollout::reconcile_new_replica_set(&mut sets) {
                rollout::reconcile_old_replica_sets(&mut sets);
            }
            let planned = sizes(&sets);
            prop_assert!(planned.iter().sum::<i32>() <= bounds.max_total().max(old.size + new.size));
            // A ReplicaSet that scales down deletes its unavailable pods first.
            let left = |known: &SimulatedReplicaSet, size: i32| known.available.min(size);
            let after = left(&old, planned[0]) + left(&new, planned[1]);
            prop_assert!(after >= bounds.min_available().min(before), "{before} -> {after}: {old:?} {new:?} {planned:?}");
            old = SimulatedReplicaSet { available: left(&old, planned[0]), size: planned[0] };
            new = SimulatedReplicaSet { available: left(&new, planned[1]), size: planned[1] };
            let lucky = if which == 0 { &mut old } else { &mut new };
            lucky.available = (lucky.available + change).clamp(0, lucky.size);
        }
    }

    /// Every rollout completes if its pods become available.
    #[test]
    fn rollout_completes_when_pods_become_available(replicas in 1i32..30, surge in 0i32..9, unavailable in 0i32..9) {
        let spec = spec(replicas, json!(surge), json!(unavailable));
        let (mut old, mut new) = (replicas, 0);
        for _ in 0..100 {
            let sets = vec![replica_set("aa", "demo:1", old, old, replicas), replica_set("bbb", "demo:2", new, new, replicas)];
            let view = view(deployment(spec.clone()), sets);
            let mut sets = PlannedReplicaSets::new(&view, &spec);
            if !rollout::reconcile_new_replica_set(&mut sets) && !rollout::reconcile_old_replica_sets(&mut sets) {
                break;
            }
            let planned = sizes(&sets);
            (old, new) = (planned[0], planned[1]);
        }
        prop_assert_eq!((old, new), (0, replicas));
    }
}

#[test]
fn rollback_annotation_restores_revision_and_is_removed() {
    for (to_revision, image, reason) in [
        ("0", "demo:1", "DeploymentRollback"),
        ("1", "demo:0", "DeploymentRollback"),
        ("3", "demo:2", "DeploymentRollbackTemplateUnchanged"),
        ("9", "demo:2", "DeploymentRollbackRevisionNotFound"),
    ] {
        let mut annotated = deployment(spec(1, json!(1), json!(0)));
        annotated.metadata.annotations =
            Some([(history::ROLLBACK_TO.to_owned(), to_revision.to_owned())].into());
        let sets = [("a", "demo:0"), ("bb", "demo:1"), ("ccc", "demo:2")];
        let sets = sets.map(|(name, image)| Arc::new(replica_set(name, image, 0, 0, 1)));
        let steps = super::rollback::plan_rollback(&annotated, &sets).unwrap();
        let [Action::Update(Object::Deployment(after)), Action::Event(note)] = steps.as_slice() else {
            panic!("{steps:?}")
        };
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c", "image": image}]}});
        assert_eq!((json!(after.spec.given().unwrap().template), note.reason), (template, reason));
        assert_eq!(super::rollback::plan_rollback(after, &sets), None);
    }
}

fn planned_sizes(spec: DeploymentSpec, sets: Vec<ReplicaSet>) -> Vec<i32> {
    let view = view(deployment(spec.clone()), sets);
    let mut sets = PlannedReplicaSets::new(&view, &spec);
    rollout::reconcile_old_replica_sets(&mut sets);
    sizes(&sets)
}

fn unobserved(mut set: ReplicaSet) -> ReplicaSet {
    set.metadata.generation = Some(2);
    set.status.given_mut().observed_generation = Some(1);
    set
}

#[test]
fn rollout_does_not_trust_stale_replicaset_status() {
    let spec = spec(4, json!(2), json!(0));
    let old = replica_set("aa", "demo:1", 3, 4, 4);
    let new = replica_set("bbb", "demo:2", 3, 2, 4);

    assert_eq!(planned_sizes(spec.clone(), vec![old.clone(), new.clone()]), [2, 3]);
    assert_eq!(planned_sizes(spec, vec![old, unobserved(new)]), [3, 3]);
}

#[test]
fn recreate_waits_until_scale_down_is_observed() {
    let mut spec = spec(1, json!(1), json!(0));
    spec.strategy.given_mut().type_ = Some("Recreate".into());
    let creates = |old| {
        matches!(plan(&view(deployment(spec.clone()), vec![old]), now()).actions[0], Action::Create(..))
    };

    let old = replica_set("aa", "demo:1", 0, 0, 1);
    assert!(creates(old.clone()));
    assert!(!creates(unobserved(old)));
}

#[test]
fn failed_update_is_not_reported_as_replicaset_create_error() {
    let view = view(deployment(spec(3, json!(1), json!(0))), vec![replica_set("aa", "demo:2", 1, 1, 1)]);
    assert_eq!(report(&view, &Err(Error::Rejected(Box::default())), now()).actions, []);
}

#[test]
fn replicaset_name_keeps_long_deployment_name() {
    let mut deployment = deployment(spec(1, json!(1), json!(0)));
    deployment.metadata.name = Some("a".repeat(253));
    assert_eq!(template::new_replica_set_name(&deployment).len(), 253);
}

#[test]
fn finished_or_paused_rollout_has_no_progress_check() {
    let deployment =
        deployment(DeploymentSpec { progress_deadline_seconds: Some(9), ..spec(1, json!(1), json!(0)) });
    for (reason, expected) in
        [("ReplicaSetUpdated", true), ("NewReplicaSetAvailable", false), ("DeploymentPaused", false)]
    {
        let condition = json!({"type": "Progressing", "reason": reason, "lastUpdateTime": now()});
        let status = serde_json::from_value(json!({"conditions": [condition]})).unwrap();
        assert_eq!(super::status::progress_check_delay(&deployment, &status, now()).is_some(), expected);
    }
}

#[test]
fn new_replicaset_resets_updated_replicas() {
    let spec = DeploymentSpec { progress_deadline_seconds: Some(9), ..spec(1, json!(1), json!(0)) };
    let plan = plan(&view(deployment(spec), vec![]), now());

    let Some(Action::Amend(patch)) = plan.actions.last() else { panic!("{plan:?}") };
    assert_eq!(patch.body["status"].get("updatedReplicas"), Some(&Value::Null));
}

#[test]
fn new_replicaset_updates_deployment_once() {
    for progress_deadline_seconds in [None, Some(9)] {
        let spec = DeploymentSpec { progress_deadline_seconds, ..spec(1, json!(1), json!(0)) };
        let plan = plan(&view(deployment(spec), vec![]), now());

        let [Action::Create(..), Action::Event(_), Action::Amend(patch)] = &plan.actions[..] else {
            panic!("{plan:?}")
        };
        assert_eq!(patch.body["metadata"]["annotations"][super::history::REVISION], "1");
    }
}

#[test]
fn recreate_keeps_old_replicaset_while_its_pods_terminate() {
    let mut spec = DeploymentSpec { revision_history_limit: Some(0), ..spec(0, json!(1), json!(0)) };
    spec.strategy.given_mut().type_ = Some("Recreate".into());
    let mut deployment = deployment(spec);
    deployment.status.given_mut().observed_generation = Some(1);

    let mut view = view(deployment, vec![replica_set("aa", "demo:1", 0, 0, 0)]);
    view.sets_with_running_pods.push("aa".into());
    assert!(matches!(plan(&view, now()).actions[..], [Action::UpdateStatus(_)]));
}

#[test]
fn paused_deployment_does_not_prune_replicaset_that_it_scales_up() {
    let spec =
        DeploymentSpec { paused: Some(true), revision_history_limit: Some(0), ..spec(7, json!(1), json!(0)) };
    let actions = plan(&view(deployment(spec), vec![replica_set("aa", "demo:1", 0, 0, 0)]), now()).actions;

    assert!(!actions.iter().any(|action| matches!(action, Action::Delete(_))), "{actions:?}");
}
