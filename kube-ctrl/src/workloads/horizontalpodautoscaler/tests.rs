use super::AutoscalingConfig;
use super::calculator::ReplicaCalculator;
use super::history::{Rescale, ScalingHistory};
use super::limits::ScalingLimits;
use super::metrics::{MetricReading, PodMetricSample};
use super::proposal::{ReplicaProposalResult, highest_proposal, metric_statuses};
use super::quantity::{Suffixes, format_milli, parse_milli};
use super::{AutoscalerReconcileInput, ScaleTarget, plan, telemetry};
use crate::objects::pods::Pod;
use crate::runner::{Action, ActionCounts, Plan, ReconcileSummary};
use crate::workloads::scales::ScaleSubresourceError;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, HorizontalPodAutoscalerSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::api::ApiResource;
use kube_ctrl_informer::Field;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

fn now() -> Timestamp {
    "2026-01-01T01:00:00Z".parse().unwrap()
}

#[test]
fn hpa_quantities_parse_and_format_as_milli_units() {
    for (text, value) in [
        ("1", 1000),
        ("250m", 250),
        ("1.5", 1500),
        ("1k", 1_000_000),
        ("2Ki", 2_048_000),
        ("1e3", 1_000_000),
        ("1n", 1),
        ("-1500u", -1),
    ] {
        assert_eq!(parse_milli(&Quantity(text.into())), Some(value), "{text}");
    }
    assert_eq!(parse_milli(&Quantity("much".into())), None);
    assert_eq!(parse_milli(&Quantity("5E".into())), None);
    for (value, suffixes, text) in [
        (250, Suffixes::Decimal, "250m"),
        (2_000_000, Suffixes::Decimal, "2k"),
        (2_097_152_000, Suffixes::Binary, "2Mi"),
        (5000, Suffixes::Binary, "5"),
        (0, Suffixes::Decimal, "0"),
    ] {
        assert_eq!(format_milli(value, suffixes).0, text);
    }
}

fn unknown_kind() -> ScaleSubresourceError {
    ScaleSubresourceError::UnknownKind { group: "apps".into(), kind: "Gone".into() }
}

fn pod(name: &str, ready: bool) -> Arc<Pod> {
    let requests = json!({"cpu": "100m", "memory": "1Mi"});
    let state = json!({"type": "Ready", "status": if ready { "True" } else { "False" }, "lastTransitionTime": "2026-01-01T00:00:10Z"});
    let pod = json!({
        "metadata": {"name": name, "labels": {"app": "web"}},
        "spec": {"containers": [{"name": "c", "resources": {"requests": requests}}]},
        "status": {"phase": "Running", "startTime": "2026-01-01T00:00:00Z", "conditions": [state]},
    });
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn spec(more: Value) -> HorizontalPodAutoscalerSpec {
    let resource = json!({"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}});
    let mut spec = json!({
        "minReplicas": 1, "maxReplicas": 20, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"},
        "metrics": [{"type": "Resource", "resource": resource}],
    });
    more.as_object().unwrap().iter().for_each(|(name, value)| spec[name] = value.clone());
    serde_json::from_value(spec).unwrap()
}

fn target(replicas: i32) -> ScaleTarget {
    let resource = ApiResource::erase::<k8s_openapi::api::apps::v1::Deployment>(&());
    ScaleTarget {
        resource,
        uid: "d".into(),
        spec_replicas: replicas,
        status_replicas: replicas,
        selector: "app=web".into(),
    }
}

fn cpu(values: &[(&str, i64)]) -> MetricReading {
    let sample = |value| PodMetricSample { value, at: now(), window: SignedDuration::from_secs(30) };
    MetricReading::Pods(values.iter().map(|(name, value)| ((*name).to_owned(), sample(*value))).collect())
}

fn proposal(
    metrics: Value,
    reading: MetricReading,
    pods: &[Arc<Pod>],
    replicas: i32,
) -> ReplicaProposalResult {
    let spec = spec(json!({"metrics": [metrics]}));
    let metric = &spec.metrics.as_ref().unwrap()[0];
    let target = target(replicas);
    let config = AutoscalingConfig::default();
    ReplicaCalculator::new(&spec, &target, pods, &config, now()).propose(metric, Ok(reading))
}

#[test]
fn hpa_replicas_follow_usage_ratio() {
    let pods = [pod("a", true), pod("b", true)];
    let percent = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}});
    let average = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "AverageValue", "averageValue": "50m"}}});
    let check = |metric: &Value, reading: MetricReading, expected: i32| {
        let proposal = proposal(metric.clone(), reading.clone(), &pods, 2).unwrap();
        assert_eq!(proposal.replicas, expected, "{metric} {reading:?}");
    };
    check(&percent, cpu(&[("a", 50), ("b", 50)]), 2);
    check(&percent, cpu(&[("a", 54), ("b", 54)]), 2);
    check(&percent, cpu(&[("a", 100), ("b", 100)]), 4);
    check(&percent, cpu(&[("a", 10), ("b", 30)]), 1);
    check(&average, cpu(&[("a", 100), ("b", 100)]), 4);
    // A pod without metrics is treated conservatively in both scaling directions.
    check(&percent, cpu(&[("a", 10)]), 2);
    check(&percent, cpu(&[("a", 200)]), 4);
    let external = |target: Value| json!({"type": "External", "external": {"metric": {"name": "queue"}, "target": target}});
    check(&external(json!({"type": "Value", "value": "10"})), MetricReading::Total(30_000), 6);
    check(&external(json!({"type": "AverageValue", "averageValue": "10"})), MetricReading::Total(35_000), 4);
    let status = proposal(percent, cpu(&[("a", 100), ("b", 50)]), &pods, 2).unwrap().status.resource.unwrap();
    assert_eq!(
        (status.current.average_utilization, status.current.average_value.unwrap().0),
        (Some(75), "75m".into())
    );
}

#[test]
fn hpa_with_failed_metric_only_scales_up() {
    let percent = || json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}});
    let pods = [pod("a", true)];
    let good = |value| proposal(percent(), cpu(&[("a", value)]), &pods, 1);
    let bad = || proposal(percent(), MetricReading::Total(1), &pods, 1);
    assert_eq!(highest_proposal(&[good(200), bad()], 1).unwrap().replicas, 4);
    assert!(highest_proposal(&[good(200), bad()], 5).is_err());
    assert_eq!(highest_proposal(&[bad(), bad()], 1).unwrap_err().count, 2);

    let statuses = metric_statuses(&[bad(), good(200)]).unwrap();
    assert_eq!([&statuses[0].type_, &statuses[1].type_], ["", "Resource"]);
}

#[test]
fn hpa_applies_stabilization_and_scaling_policies() {
    let ago = |seconds: i64| now().checked_sub(SignedDuration::from_secs(seconds)).unwrap();
    let mut history = ScalingHistory::default();
    history.prune_and_seed(ago(400), 9);
    history.record_recommendation(ago(200), 6);
    for to in [8, 12] {
        history.record_unconfirmed_scale_event(ago(10), Rescale { from: 6, to });
        history.confirm_scale_event(8);
    }
    let check = |behavior: Value, current: i32, replicas: i32, expected: (i32, &str, i32, &str)| {
        let spec = spec(json!({"behavior": behavior}));
        let limits = ScalingLimits {
            spec: &spec,
            config: &AutoscalingConfig::default(),
            history: &history,
            current,
            now: now(),
        };
        let stable = limits.stabilize(replicas);
        let limited = limits.limit(stable.replicas);
        let actual = (stable.replicas, stable.reason, limited.replicas, limited.reason);
        assert_eq!(actual, expected, "{behavior} {current} {replicas}");
    };
    let none = json!(null);
    check(none.clone(), 8, 2, (6, "ScaleDownStabilized", 6, "DesiredWithinRange"));
    check(none.clone(), 4, 4, (6, "ScaleDownStabilized", 6, "DesiredWithinRange"));
    check(none.clone(), 2, 9, (9, "ReadyForNewScale", 4, "ScaleUpLimit"));
    check(none, 15, 25, (25, "ReadyForNewScale", 20, "TooManyReplicas"));
    let down = |rules: Value| json!({"scaleDown": rules});
    let pods = |value: i32| json!([{"type": "Pods", "value": value, "periodSeconds": 60}]);
    check(
        down(json!({"stabilizationWindowSeconds": 0})),
        8,
        2,
        (2, "ReadyForNewScale", 2, "DesiredWithinRange"),
    );
    // The target grew from six to eight replicas within the policy's period.
    check(
        down(json!({"stabilizationWindowSeconds": 0, "policies": pods(1)})),
        8,
        2,
        (2, "ReadyForNewScale", 5, "ScaleDownLimit"),
    );
    check(
        down(json!({"stabilizationWindowSeconds": 0, "selectPolicy": "Disabled"})),
        8,
        2,
        (2, "ReadyForNewScale", 8, "ScaleDownLimit"),
    );
    check(json!({"scaleUp": {"policies": pods(3)}}), 8, 20, (20, "ReadyForNewScale", 9, "ScaleUpLimit"));
    check(
        json!({"scaleUp": {"stabilizationWindowSeconds": 300}}),
        4,
        20,
        (6, "ScaleUpStabilized", 6, "DesiredWithinRange"),
    );
}

#[test]
fn hpa_rescale_updates_status_events_and_metrics() {
    let hpa = |status: Value| {
        let hpa = json!({"metadata": {"name": "web", "namespace": "ns"}, "spec": spec(json!({})), "status": status});
        Arc::new(serde_json::from_value::<HorizontalPodAutoscaler>(hpa).unwrap())
    };
    let percent = json!({"type": "Resource", "resource": {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}});
    let proposals = vec![proposal(percent, cpu(&[("a", 150)]), &[pod("a", true)], 1)];
    let view = AutoscalerReconcileInput {
        hpa: hpa(json!({})),
        target: Ok(target(1)),
        proposals,
        computation_times: vec![Duration::from_millis(3)],
        history: ScalingHistory::default(),
        config: AutoscalingConfig::default(),
    };
    let done = plan::plan(&view, now());
    let [Action::Amend(patch), Action::Event(note), Action::UpdateStatus(object)] = done.actions.as_slice()
    else {
        panic!("{done:?}")
    };
    assert_eq!((patch.subresource, &patch.body), (Some("scale"), &json!({"spec": {"replicas": 3}})));
    assert_eq!(
        note.message,
        "New size: 3; reason: cpu resource utilization (percentage of request) above target"
    );
    let status = object.get::<HorizontalPodAutoscaler>().unwrap().status.clone().unwrap();
    assert_eq!(
        (status.current_replicas, status.desired_replicas, status.last_scale_time.is_some()),
        (Some(1), 3, true)
    );
    let outcome = Ok(());
    let report = Plan::nothing();
    let took = Duration::from_secs(1);
    let reconciliation = ReconcileSummary {
        steps: ActionCounts::default(),
        outcome: &outcome,
        report: &report,
        took,
        now: now(),
    };
    let labels = |view: &AutoscalerReconcileInput| -> Vec<String> {
        let words = |labels: &[(&str, String)]| {
            labels.iter().map(|(_, word)| word.as_str()).collect::<Vec<_>>().join(" ")
        };
        telemetry::reconcile_metrics(view, &reconciliation)
            .iter()
            .map(|tally| format!("{} {}", words(&tally.labels), tally.amount))
            .collect()
    };
    let resource = ["scale_up none Resource 1", "scale_up none Resource 0.003"];
    assert_eq!(labels(&view), [["scale_up none 1"; 2], resource].concat());
    let lost = AutoscalerReconcileInput { target: Err(unknown_kind()), proposals: Vec::new(), ..view };
    assert_eq!(labels(&lost), ["none internal 1"; 2]);
    let result = plan::plan(&lost, now());
    let Some(Action::UpdateStatus(object)) = result.actions.last() else { panic!("{result:?}") };
    let conditions =
        object.get::<HorizontalPodAutoscaler>().unwrap().status.clone().unwrap().conditions.unwrap();
    assert_eq!(
        (conditions[0].status.as_str(), conditions[0].reason.as_deref()),
        ("False", Some("FailedGetScale"))
    );
}

#[test]
fn hpa_with_a_generation_records_it_in_the_conditions_that_it_sets() {
    let earlier = json!({"conditions": [{"type": "ScalingActive", "status": "True"}], "desiredReplicas": 1});
    let hpa =
        json!({"metadata": {"name": "web", "generation": 4}, "spec": spec(json!({})), "status": earlier});
    let view = AutoscalerReconcileInput {
        hpa: Arc::new(serde_json::from_value(hpa).unwrap()),
        target: Err(unknown_kind()),
        proposals: Vec::new(),
        computation_times: Vec::new(),
        history: ScalingHistory::default(),
        config: AutoscalingConfig::default(),
    };
    let result = plan::plan(&view, now());
    let Some(Action::Amend(patch)) = result.actions.last() else { panic!("{result:?}") };
    let status = &patch.body["status"];
    let observed =
        [status, &status["conditions"][0], &status["conditions"][1]].map(|it| &it["observedGeneration"]);
    assert_eq!(observed, [&json!(4), &Value::Null, &json!(4)]);
}

#[test]
fn hpa_failed_rescale_sets_condition_and_emits_event() {
    let hpa = Arc::new(HorizontalPodAutoscaler {
        spec: Field::of(spec(json!({"minReplicas": 2}))),
        ..Default::default()
    });
    let view = AutoscalerReconcileInput {
        hpa,
        target: Ok(target(1)),
        proposals: Vec::new(),
        computation_times: Vec::new(),
        history: ScalingHistory::default(),
        config: AutoscalingConfig::default(),
    };
    let result = plan::report_failure(&view, &crate::error::Error::Pending("no".into()), now());
    let [Action::Event(note), Action::UpdateStatus(status)] = &result.actions[..] else {
        panic!("{result:?}")
    };
    assert_eq!(
        note.message,
        "New size: 2; reason: Current number of replicas below Spec.MinReplicas; error: no"
    );
    assert!(format!("{status:?}").contains("FailedUpdateScale"));
    assert_eq!(json!(status.get::<HorizontalPodAutoscaler>())["status"]["currentReplicas"], 1);
}

#[test]
fn hpa_scales_from_zero_only_with_scaled_to_zero_condition() {
    let metric = json!({"type": "External", "external": {"metric": {"name": "queue"}, "target": {"type": "AverageValue", "averageValue": "1"}}});
    let mut hpa =
        HorizontalPodAutoscaler { spec: Field::of(spec(json!({"minReplicas": 0}))), ..Default::default() };
    let mut step = |current: i32, queue: i64| {
        let proposals = vec![proposal(metric.clone(), MetricReading::Total(queue * 1000), &[], current)];
        let (took, history, config) = Default::default();
        let view = AutoscalerReconcileInput {
            hpa: Arc::new(hpa.clone()),
            target: Ok(target(current)),
            proposals,
            computation_times: took,
            history,
            config,
        };
        let mut size = None;
        for action in plan::plan(&view, now()).actions {
            match action {
                Action::Amend(patch) => size = patch.body["spec"]["replicas"].as_i64(),
                Action::UpdateStatus(object) => {
                    hpa = object.get::<HorizontalPodAutoscaler>().unwrap().clone()
                }
                _ => {}
            }
        }
        size
    };
    assert_eq!([step(1, 0), step(1, 0), step(0, 0)], [None, Some(0), None], "the condition comes first");
    assert_eq!(step(0, 2), Some(2));
    assert_eq!([step(0, 2), step(0, 2)], [None, None], "a user has paused it");
}

#[test]
fn hpa_object_metric_follows_target_type_and_needs_pods_for_a_value() {
    let replicas = |type_: &str, pods: &[Arc<Pod>]| {
        let target = json!({"type": type_, "value": "2", "averageValue": "5"});
        let metric = json!({"type": "Object", "object": {"target": target}});
        proposal(metric, MetricReading::Total(10_000), pods, 1).ok().map(|proposal| proposal.replicas)
    };
    assert_eq!(replicas("Value", &[pod("a", true)]), Some(5));
    assert_eq!(replicas("AverageValue", &[pod("a", true)]), Some(2));
    assert_eq!(replicas("Value", &[]), None);
}

#[test]
fn hpa_pod_level_request_falls_back_to_containers_and_adds_overhead() {
    let mut pod = json!(*pod("a", true));
    pod["spec"]["resources"] = json!({"requests": {"memory": "1Gi"}});
    pod["spec"]["overhead"] = json!({"cpu": "5m"});
    let pods = [Arc::new(serde_json::from_value(pod).unwrap())];
    assert_eq!(super::replicas::requests(&pods, "cpu", None).unwrap()["a"], 105);
}
