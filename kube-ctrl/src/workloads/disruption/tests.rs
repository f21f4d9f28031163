use super::scale::{ExpectedScale, ExpectedScaleError};
use super::{plan, selects, stale};
use crate::objects::pods::Pod;
use crate::runner::Action;
use jiff::Timestamp;
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use kube_ctrl_informer::Field;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

fn now() -> Timestamp {
    "2026-01-01T01:00:00Z".parse().unwrap()
}

fn budget(spec: Value, status: Value) -> PodDisruptionBudget {
    serde_json::from_value(json!({"metadata": {"name": "b", "namespace": "ns", "generation": 3}, "spec": spec, "status": status}))
        .unwrap()
}

fn pod(name: &str, ready: bool) -> Arc<Pod> {
    let ready = json!({"type": "Ready", "status": if ready { "True" } else { "False" }});
    let pod = json!({"metadata": {"name": name, "namespace": "ns"}, "status": {"phase": "Running", "conditions": [ready]}});
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn planned_status(
    budget: &PodDisruptionBudget,
    pods: &[Arc<Pod>],
    scale: Result<ExpectedScale, ExpectedScaleError>,
) -> PodDisruptionBudgetStatus {
    let plan = plan::plan(budget, pods, &scale, now());
    let Some(Action::UpdateStatus(object)) = plan.actions.last() else { panic!("{plan:?}") };
    object.get::<PodDisruptionBudget>().unwrap().status.clone().unwrap()
}

#[test]
fn pdb_disruptions_allowed_is_healthy_minus_desired() {
    let pods = [pod("a", true), pod("b", true), pod("c", true), pod("d", false)];
    let check = |spec: Value, replicas: i32, expected: [i32; 4]| {
        let scale = ExpectedScale { replicas, ..ExpectedScale::default() };
        let status = planned_status(&budget(spec.clone(), json!({})), &pods, Ok(scale));
        let counts = [
            status.expected_pods,
            status.desired_healthy,
            status.current_healthy,
            status.disruptions_allowed,
        ];
        assert_eq!(counts.map(Field::value), expected, "{spec}");
        let reason = if expected[3] > 0 { "SufficientPods" } else { "InsufficientPods" };
        assert_eq!(status.conditions.unwrap()[0].reason, reason);
    };
    check(json!({"minAvailable": 2}), 0, [4, 2, 3, 1]);
    check(json!({"minAvailable": 3}), 0, [4, 3, 3, 0]);
    check(json!({"minAvailable": "50%"}), 5, [5, 3, 3, 0]);
    check(json!({"maxUnavailable": 1}), 4, [4, 3, 3, 0]);
    check(json!({"maxUnavailable": "50%"}), 4, [4, 2, 3, 1]);
    check(json!({"maxUnavailable": 9}), 4, [4, 0, 3, 3]);
}

#[test]
fn pdb_disrupted_pods_expire_on_deletion_or_timeout() {
    let granted = json!({"disruptedPods": {"a": "2026-01-01T00:59:00Z", "b": "2026-01-01T00:57:00Z", "gone": "2026-01-01T00:59:00Z"}});
    let budget = budget(json!({"minAvailable": 1}), granted);
    let pods = [pod("a", true), pod("b", true)];
    let plan = plan::plan(&budget, &pods, &Ok(ExpectedScale::default()), now());
    assert_eq!(plan.requeue, Some(Duration::from_secs(60)));
    let Action::Event(note) = &plan.actions[0] else { panic!("{plan:?}") };
    assert_eq!((note.reason, note.about.name.as_deref()), ("NotDeleted", Some("b")));
    let status = planned_status(&budget, &pods, Ok(ExpectedScale::default()));
    assert_eq!((status.current_healthy.value(), status.disruptions_allowed.value()), (1, 0));
    assert_eq!(status.disrupted_pods.unwrap().into_keys().collect::<Vec<_>>(), ["a"]);
}

#[test]
fn pdb_allows_no_disruptions_when_scale_lookup_fails() {
    let budget = budget(json!({"maxUnavailable": 1}), json!({"disruptionsAllowed": 2}));
    let error = ExpectedScaleError::ControllerNotFound { pod: "a".into() };
    let status = planned_status(&budget, &[pod("a", true)], Err(error));
    assert_eq!(status.disruptions_allowed.value(), 0);
    assert_eq!(status.conditions.unwrap()[0].reason, "SyncFailed");
}

#[test]
fn pdb_nil_selector_matches_none_and_empty_matches_all() {
    let check = |selector: Value, expected: bool| {
        let labels = json!({"a": "b"});
        assert_eq!(
            selects(
                &budget(json!({"selector": selector}), json!({})),
                &serde_json::from_value(json!({"metadata": {"labels": labels}})).unwrap()
            ),
            expected,
            "{selector}"
        );
    };
    check(json!(null), false);
    check(json!({}), true);
    check(json!({"matchLabels": {"a": "b"}}), true);
    check(json!({"matchLabels": {"a": "c"}}), false);
}

#[test]
fn stale_disruption_target_condition_is_reset() {
    let check = |since: &str, changes: usize, requeue_seconds: Option<u64>| {
        let mut pod = pod("a", true).as_ref().clone();
        let condition = json!({"type": "DisruptionTarget", "status": "True", "lastTransitionTime": since});
        pod.status.as_mut().unwrap().conditions = serde_json::from_value(json!([condition])).unwrap();
        let plan = stale::plan(&pod, now());
        assert_eq!(
            (plan.actions.len(), plan.requeue),
            (changes, requeue_seconds.map(Duration::from_secs)),
            "{since}"
        );
    };
    check("2026-01-01T00:59:00Z", 0, Some(60));
    check("2026-01-01T00:58:00Z", 1, None);
}

#[test]
fn disruption_target_condition_without_time_is_stale() {
    let pod = json!({"status": {"conditions": [{"type": "DisruptionTarget", "status": "True"}]}});
    assert_eq!(stale::plan(&serde_json::from_value(pod).unwrap(), now()).actions.len(), 1);
}
