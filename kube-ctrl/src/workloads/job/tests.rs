use super::backoff::JobBackoff;
use super::policy::{PodFailureAction, match_pod_failure_policy};
use super::sync_context::JobSyncContext;
use super::{JobReconcileInput, RunningJob, plan, status};
use crate::objects::pods::Pod;
use crate::runner::{Action, Object};
use crate::workloads::claim::ClaimedObjects;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{Job, JobStatus};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

fn now() -> Timestamp {
    "2026-01-01T01:00:00Z".parse().unwrap()
}

fn job(spec: Value, status: Value) -> Arc<Job> {
    let mut job = json!({
        "metadata": {"name": "sum", "namespace": "ns", "uid": "j"},
        "spec": {"parallelism": 2, "completions": 3, "backoffLimit": 2, "selector": {"matchLabels": {"job": "sum"}},
                 "template": {"metadata": {"labels": {"job": "sum"}}, "spec": {"restartPolicy": "Never", "containers": [{"name": "c"}]}}},
        "status": {"startTime": "2026-01-01T00:59:00Z"},
    });
    spec.as_object().unwrap().iter().for_each(|(name, value)| job["spec"][name] = value.clone());
    status.as_object().unwrap().iter().for_each(|(name, value)| job["status"][name] = value.clone());
    Arc::new(serde_json::from_value(job).unwrap())
}

/// Builds a Job pod, without a completion index if `index` is negative. `state` is `r` (running), `s`
/// (succeeded), `f` (failed), `g` (terminating) or `c` (failed and counted).
fn pod(name: &str, index: i32, state: char) -> Arc<Pod> {
    let phase = match state {
        's' => "Succeeded",
        'f' | 'c' => "Failed",
        _ => "Running",
    };
    let end = json!({"terminated": {"exitCode": 42, "finishedAt": "2026-01-01T00:59:55Z"}});
    let container = json!({"name": "c", "restartCount": 0, "ready": false, "image": "", "imageID": "",
        "state": if phase == "Running" { json!({"running": {}}) } else { end }});
    let mut pod = json!({
        "metadata": {"name": name, "namespace": "ns", "uid": name, "labels": {"job": "sum"}, "finalizers": ["batch.kubernetes.io/job-tracking"]},
        "status": {"phase": phase, "containerStatuses": [container]},
    });
    if state == 'c' {
        pod["metadata"]["finalizers"] = json!([]);
    }
    if state == 'g' {
        pod["metadata"]["deletionTimestamp"] = "2026-01-01T00:50:00Z".into();
    }
    if index >= 0 {
        pod["metadata"]["annotations"] =
            json!({"batch.kubernetes.io/job-completion-index": index.to_string()});
    }
    Arc::new(serde_json::from_value(pod).unwrap())
}

fn view(job: Arc<Job>, pods: Vec<Arc<Pod>>) -> JobReconcileInput {
    let backoff_end = JobBackoff::default().update(&job, &pods);
    let claim = ClaimedObjects { owned: pods, adopt: Vec::new(), release: Vec::new() };
    JobReconcileInput { running: Some(RunningJob { job, claim, backoff_end }), orphan_pods: Vec::new() }
}

/// Summarizes the pod actions of a plan: `+index` for a create, `-name` for a delete, `~name` for a finalizer
/// removal.
fn pod_changes(actions: &[Action]) -> Vec<String> {
    actions
        .iter()
        .flat_map(|action| match action {
            Action::Create(Object::Pod(pod), _) => {
                let index = pod
                    .metadata
                    .annotations
                    .as_ref()
                    .and_then(|known| known.get(super::pod_state::COMPLETION_INDEX_KEY).cloned());
                vec![format!("+{}", index.unwrap_or_default())]
            }
            Action::Delete(delete) => vec![format!("-{}", delete.target.key.name)],
            Action::Patch(patch) => vec![format!("~{}", patch.target.key.name)],
            Action::InOrder(actions) | Action::SlowStart(actions) | Action::Together(actions) => {
                pod_changes(actions)
            }
            _ => Vec::new(),
        })
        .collect()
}

#[test]
fn job_active_pods_follow_parallelism_and_completions() {
    let check = |spec: Value, status: Value, pods: &[(&str, i32, char)], expected: &[&str]| {
        let made = pods.iter().map(|(name, index, state)| pod(name, *index, *state)).collect();
        let plan = plan::plan(&view(job(spec.clone(), status.clone()), made), now());
        assert_eq!(pod_changes(&plan.actions), expected, "{spec} {status} {pods:?}");
    };
    let none = json!({});
    let indexed = json!({"completionMode": "Indexed"});
    check(none.clone(), none.clone(), &[], &["+", "+"]);
    check(none.clone(), none.clone(), &[("a", -1, 'r')], &["+"]);
    check(none.clone(), json!({"succeeded": 2}), &[], &["+"]);
    check(none.clone(), json!({"succeeded": 2}), &[("a", -1, 'r'), ("b", -1, 'r')], &["~a", "-a"]);
    check(json!({"suspend": true}), none.clone(), &[("a", -1, 'r')], &["~a", "-a"]);
    check(indexed.clone(), none.clone(), &[("a", 0, 'r')], &["+1"]);
    check(indexed.clone(), json!({"completedIndexes": "0,2"}), &[], &["+1"]);
    check(indexed.clone(), none.clone(), &[("a", 0, 'r'), ("b", 0, 'r')], &["~a", "-a", "+1"]);
    check(none.clone(), none.clone(), &[("a", -1, 'g')], &["+", "+"]);
    check(json!({"podReplacementPolicy": "Failed"}), none.clone(), &[("a", -1, 'g')], &["+"]);
    check(
        none.clone(),
        json!({"uncountedTerminatedPods": {"succeeded": ["a"]}}),
        &[("a", -1, 's')],
        &["~a", "+", "+"],
    );
    // A work queue Job starts no new pods once any pod has succeeded.
    check(json!({"completions": null}), json!({"succeeded": 1}), &[("a", -1, 'r')], &[]);
}

#[test]
fn job_backs_off_on_failure_and_finishes_at_limits() {
    let plan = plan::plan(&view(job(json!({}), json!({})), vec![pod("a", -1, 'c')]), now());
    assert_eq!((pod_changes(&plan.actions), plan.requeue), (vec![], Some(Duration::from_secs(5))));
    let check = |spec: Value, status: Value, pods: Vec<Arc<Pod>>, expected: Option<&str>| {
        let view = view(job(spec.clone(), status), pods);
        let end = JobSyncContext::new(&view, now()).unwrap().finish_condition;
        assert_eq!(end.map(|end| end.reason).as_deref(), expected, "{spec}");
    };
    let failed = |count: i32| (0..count).map(|index| pod(&index.to_string(), index, 'f')).collect::<Vec<_>>();
    let indexed = |more: Value| {
        let mut spec = json!({"completionMode": "Indexed", "backoffLimitPerIndex": 0, "backoffLimit": 99});
        more.as_object().unwrap().iter().for_each(|(name, value)| spec[name] = value.clone());
        spec
    };
    check(json!({}), json!({}), failed(2), None);
    check(json!({}), json!({}), failed(3), Some("BackoffLimitExceeded"));
    check(json!({}), json!({"failed": 2}), failed(1), Some("BackoffLimitExceeded"));
    check(json!({"activeDeadlineSeconds": 60}), json!({}), vec![], Some("DeadlineExceeded"));
    check(json!({"activeDeadlineSeconds": 61}), json!({}), vec![], None);
    check(indexed(json!({})), json!({}), failed(1), None);
    check(indexed(json!({})), json!({"completedIndexes": "1,2"}), failed(1), Some("FailedIndexes"));
    check(indexed(json!({"maxFailedIndexes": 1})), json!({}), failed(2), Some("MaxFailedIndexesExceeded"));
    let rules = json!({"rules": [{"succeededIndexes": "0-1", "succeededCount": 1}]});
    check(
        json!({"completionMode": "Indexed", "successPolicy": rules}),
        json!({}),
        vec![pod("a", 1, 's')],
        Some("SuccessPolicy"),
    );
}

#[test]
fn job_pod_failure_policy_applies_first_matching_rule() {
    let check = |rules: Value, expected: PodFailureAction| {
        let job = job(json!({"podFailurePolicy": {"rules": rules}}), json!({}));
        assert_eq!(
            match_pod_failure_policy(job.spec.as_ref().unwrap(), &pod("a", -1, 'f')),
            expected,
            "{rules}"
        );
    };
    let exit = |action: &str, operator: &str, values: Value| json!({"action": action, "onExitCodes": {"operator": operator, "values": values}});
    let message = "Container c for pod ns/a failed with exit code 42 matching FailJob rule at index 1";
    check(json!([]), PodFailureAction::Count);
    check(json!([exit("Ignore", "In", json!([42]))]), PodFailureAction::Ignore);
    check(
        json!([exit("Ignore", "NotIn", json!([42])), exit("FailJob", "In", json!([1, 42]))]),
        PodFailureAction::FailJob(message.into()),
    );
    check(json!([exit("FailIndex", "NotIn", json!([1]))]), PodFailureAction::FailIndex);
    check(
        json!([{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}]),
        PodFailureAction::Count,
    );
}

fn reported_status(spec: Value, status: Value, pods: Vec<Arc<Pod>>) -> (JobStatus, usize) {
    let report = status::report(&view(job(spec, status), pods), &Ok(()), now());
    let Some(Action::UpdateStatus(object)) = report.actions.first() else { panic!("{report:?}") };
    (object.get::<Job>().unwrap().status.clone().unwrap(), report.actions.len() - 1)
}

#[test]
fn job_lists_uncounted_terminated_pods_before_counting() {
    let (status, _) = reported_status(json!({}), json!({}), vec![pod("a", -1, 's'), pod("b", -1, 'f')]);
    let uncounted = status.uncounted_terminated_pods.unwrap();
    assert_eq!((uncounted.succeeded, uncounted.failed), (Some(vec!["a".into()]), Some(vec!["b".into()])));
    assert_eq!((status.succeeded, status.failed, status.active), (None, None, Some(2)));

    let uncounted = json!({"uncountedTerminatedPods": {"succeeded": ["a"], "failed": ["b"]}});
    let (status, _) = reported_status(json!({}), uncounted.clone(), vec![pod("b", -1, 'f')]);
    let left = status.uncounted_terminated_pods.unwrap();
    assert_eq!((status.succeeded, left.succeeded, left.failed), (Some(1), None, Some(vec!["b".into()])));
}

#[test]
fn job_finishes_after_all_pods_are_counted() {
    let conditions = |status: &JobStatus| {
        let all = status.conditions.iter().flatten();
        all.map(|condition| condition.type_.clone()).collect::<Vec<_>>()
    };
    let (status, events) = reported_status(json!({"completions": 1}), json!({}), vec![pod("a", -1, 's')]);
    assert_eq!((conditions(&status), events), (vec!["SuccessCriteriaMet".to_owned()], 0));
    let status = serde_json::to_value(status).unwrap();
    let (status, events) = reported_status(json!({"completions": 1}), status, vec![]);
    assert_eq!(conditions(&status), ["SuccessCriteriaMet", "Complete"]);
    assert_eq!((status.succeeded, status.completion_time.is_some(), events), (Some(1), true, 1));

    let failing = || vec![pod("a", -1, 'f'), pod("b", -1, 'r')];
    let (status, _) = reported_status(json!({"backoffLimit": 0}), json!({}), failing());
    assert_eq!((conditions(&status), status.terminating), (vec!["FailureTarget".to_owned()], Some(1)));
    let plan = plan::plan(&view(job(json!({"backoffLimit": 0}), json!({})), failing()), now());
    assert_eq!(pod_changes(&plan.actions), ["-b"]);
}

#[test]
fn job_suspend_and_resume_update_condition_and_start_time() {
    let (status, events) = reported_status(json!({"suspend": true}), json!({"startTime": now()}), vec![]);
    let condition = &status.conditions.as_ref().unwrap()[0];
    assert_eq!((condition.type_.as_str(), condition.status.as_str(), events), ("Suspended", "True", 1));
    assert_eq!(status.start_time, None);
    let (status, _) = reported_status(json!({}), serde_json::to_value(status).unwrap(), vec![]);
    let condition = &status.conditions.as_ref().unwrap()[0];
    assert_eq!((condition.status.as_str(), condition.reason.as_deref()), ("False", Some("JobResumed")));
    assert_eq!(status.start_time.map(|time| time.0), Some(now()));
}

#[test]
fn indexed_job_pod_gets_index_in_hostname_and_env() {
    let view = view(job(json!({"completionMode": "Indexed"}), json!({})), vec![]);
    let pod = JobSyncContext::new(&view, now()).unwrap().build_pod(Some(1));
    assert_eq!(pod.metadata.generate_name.as_deref(), Some("sum-1-"));
    assert_eq!(pod.metadata.finalizers.unwrap(), ["batch.kubernetes.io/job-tracking"]);
    let spec = pod.spec.unwrap();
    let variable = &spec.containers[0].env.as_ref().unwrap()[0];
    assert_eq!((spec.hostname.as_deref(), variable.name.as_str()), (Some("sum-1"), "JOB_COMPLETION_INDEX"));
}

#[test]
fn job_completion_is_counted_in_finished_metrics() {
    use crate::metrics::MetricSample;
    use crate::runner::{Action, ActionCounts, Plan, ReconcileSummary};
    let job = |status: serde_json::Value| -> Job {
        serde_json::from_value(
            serde_json::json!({"metadata": {"name": "j"}, "spec": {"template": {}}, "status": status}),
        )
        .unwrap()
    };
    let conditions =
        serde_json::json!([{"type": "Complete", "status": "True", "reason": "CompletionsReached"}]);
    let new = job(serde_json::json!({"succeeded": 3, "conditions": conditions}));
    let report = Plan::of(vec![Action::UpdateStatus(new.into())]);
    let reconciliation = ReconcileSummary {
        steps: ActionCounts::default(),
        outcome: &Ok(()),
        report: &report,
        took: std::time::Duration::from_secs(1),
        now: jiff::Timestamp::UNIX_EPOCH,
    };
    let counted = super::metrics::sync_metrics(&job(serde_json::json!({"succeeded": 1})), &reconciliation);
    let mode = ("completion_mode", "NonIndexed");
    let result = ("result", "succeeded");
    assert!(
        counted.contains(&MetricSample::of("job_controller_job_pods_finished", [mode, result], 2.0)),
        "{counted:?}"
    );
    let reason = ("reason", "CompletionsReached");
    assert!(
        counted.contains(&MetricSample::one("job_controller_jobs_finished", [mode, result, reason])),
        "{counted:?}"
    );
}

#[test]
fn job_backoff_outlives_failed_pods_until_a_success() {
    let job = job(json!({}), json!({}));
    let mut backoff = JobBackoff::default();
    let mut remaining = |pods: &[Arc<Pod>]| Some(backoff.update(&job, pods)?.duration_since(now()).as_secs());

    assert_eq!(remaining(&[pod("a", -1, 'f')]), Some(5));
    assert_eq!(remaining(&[pod("a", -1, 'f')]), Some(5));
    assert_eq!(remaining(&[pod("deleted-by-suspension", -1, 'c')]), Some(5));
    assert_eq!(remaining(&[pod("b", -1, 'f')]), Some(15));
    assert_eq!(remaining(&[pod("c", -1, 's')]), None);
}

#[test]
fn job_does_not_replace_succeeded_pod_that_it_adopts() {
    let mut orphan = pod("a", -1, 's');
    Arc::make_mut(&mut orphan).metadata.finalizers = None;
    let mut view = view(job(json!({"completions": 1}), json!({})), vec![]);
    view.running.as_mut().unwrap().claim.adopt.push(orphan);

    assert_eq!(pod_changes(&plan::plan(&view, now()).actions), ["~a"]);
}

#[test]
fn job_resumes_although_its_pods_are_refused() {
    let job = job(json!({}), json!({"conditions": [{"type": "Suspended", "status": "True"}]}));
    let report =
        status::report(&view(job, vec![]), &Err(crate::error::Error::Rejected(Box::default())), now());
    assert!(matches!(&report.actions[..], [_, Action::Event(event)] if event.reason == "Resumed"));
}

#[test]
fn pod_deleted_by_finishing_job_does_not_fail_its_index() {
    for (condition, expected) in [("Other", "0,2"), ("FailureTarget", "0"), ("SuccessCriteriaMet", "0")] {
        let spec = json!({"completionMode": "Indexed", "backoffLimitPerIndex": 0});
        let status = json!({"failedIndexes": "0", "conditions": [{"type": condition, "status": "True"}]});
        let view = view(job(spec, status), vec![pod("a", 2, 'g')]);

        let failed = JobSyncContext::new(&view, now()).unwrap().failed_indexes.unwrap();
        assert_eq!(failed.to_string(), expected, "{condition}");
    }
}
