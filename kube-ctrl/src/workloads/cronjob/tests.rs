use super::schedule::{CronSchedule, time_zone};
use super::timing::ScheduleTimeCalculator;
use super::{CronJobReconcileInput, plan};
use crate::runner::Action;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use serde_json::{Value, json};
use std::sync::Arc;

fn at(time: &str) -> Timestamp {
    time.parse().unwrap()
}

#[test]
fn cron_schedule_next_time_follows_fields_and_time_zone() {
    let check = |text: &str, name: &str, after: &str, expected: &str| {
        let schedule = CronSchedule::parse(text, time_zone(Some(name)).unwrap()).unwrap();
        assert_eq!(schedule.next(at(after)), Some(at(expected)), "{text} {name} {after}");
    };
    check("* * * * *", "UTC", "2026-01-01T00:00:00Z", "2026-01-01T00:01:00Z");
    check("*/15 * * * *", "UTC", "2026-01-01T00:01:30Z", "2026-01-01T00:15:00Z");
    check("5/20 3 * * *", "UTC", "2026-01-01T03:05:00Z", "2026-01-01T03:25:00Z");
    check("30 2 29 feb ?", "UTC", "2026-01-01T00:00:00Z", "2028-02-29T02:30:00Z");
    check("0 9 * * mon-fri", "UTC", "2026-01-02T09:00:00Z", "2026-01-05T09:00:00Z");
    // If both day-of-month and day-of-week are restricted, either one matches.
    check("0 0 13 * fri", "UTC", "2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z");
    check("0 0 */2 * fri", "UTC", "2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z");
    check("@daily", "Europe/Berlin", "2026-01-01T00:00:00Z", "2026-01-01T23:00:00Z");
    check("@every 90s", "UTC", "2026-01-01T00:00:00Z", "2026-01-01T00:01:30Z");
    // Daylight saving changes: a skipped hour, then a repeated hour.
    check("30 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00Z", "2026-03-30T00:30:00Z");
    check("30 2 * * *", "Europe/Berlin", "2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z");
    assert!(time_zone(Some("Mars/Base")).is_err());
    let never = CronSchedule::parse("0 0 31 2 *", time_zone(None).unwrap()).unwrap();
    assert_eq!(never.next(at("2026-01-01T00:00:00Z")), None);
}

#[test]
fn cronjob_runs_most_recent_missed_schedule() {
    let check = |text: &str, now: &str, deadline: Option<i64>, expected: Option<(&str, bool)>| {
        let schedule = CronSchedule::parse(text, time_zone(None).unwrap()).unwrap();
        let timing = ScheduleTimeCalculator {
            schedule: &schedule,
            last_scheduled: at("2026-01-01T00:00:00Z"),
            now: at(now),
        };
        let due = timing.due(deadline).map(|due| (due.at, due.too_many_missed));
        assert_eq!(due, expected.map(|(time, many)| (at(time), many)), "{text} {now}");
    };
    check("0 * * * *", "2026-01-01T00:59:59Z", None, None);
    check("0 * * * *", "2026-01-01T01:00:00Z", None, Some(("2026-01-01T01:00:00Z", false)));
    check("0 * * * *", "2026-01-01T05:30:00Z", None, Some(("2026-01-01T05:00:00Z", false)));
    check("* * * * *", "2026-01-02T00:00:30Z", None, Some(("2026-01-02T00:00:00Z", true)));
    check("0 9 * * mon-fri", "2026-01-11T12:00:00Z", None, Some(("2026-01-09T09:00:00Z", false)));
    check("0 * * * *", "2026-01-01T05:30:00Z", Some(60), None);
}

fn view(spec: Value, status: Value, jobs: &[(&str, &str)]) -> CronJobReconcileInput {
    let mut cron = json!({
        "metadata": {"name": "tick", "namespace": "ns", "uid": "c", "creationTimestamp": "2026-01-01T00:00:30Z"},
        "spec": {"schedule": "* * * * *", "jobTemplate": {"spec": {"template": {"spec": {"containers": []}}}}},
        "status": status,
    });
    spec.as_object().unwrap().iter().for_each(|(name, value)| cron["spec"][name] = value.clone());
    let cron: CronJob = serde_json::from_value(cron).unwrap();
    let job = |(name, state): &(&str, &str)| {
        let due = json!({"batch.kubernetes.io/cronjob-scheduled-timestamp": "2026-01-01T00:01:00Z"});
        let conditions = match *state {
            "" => json!([]),
            type_ => json!([{"type": type_, "status": "True"}]),
        };
        let job = json!({"metadata": {"name": name, "namespace": "ns", "uid": name, "annotations": due}, "status": {"conditions": conditions}});
        Arc::new(serde_json::from_value::<Job>(job).unwrap())
    };
    CronJobReconcileInput {
        cron_job: Arc::new(cron),
        jobs: jobs.iter().map(job).collect(),
        is_rescheduled: false,
    }
}

/// Summarizes a plan: `+name` for a create, `-name` for a delete, `=` plus the active Jobs for a status
/// update, and the reason for an Event.
fn summarize_plan(view: &CronJobReconcileInput, now: &str) -> Vec<String> {
    let active = |cron: &CronJob| {
        let active = cron.status.iter().flat_map(|status| status.active.iter().flatten());
        active.filter_map(|job| job.name.clone()).collect::<Vec<_>>().join(",")
    };
    let step = |action: &Action| match action {
        Action::Create(object, _) => {
            format!("+{}", object.get::<Job>().unwrap().metadata.name.as_ref().unwrap())
        }
        Action::Delete(delete) => format!("-{}", delete.target.key.name),
        Action::UpdateStatus(object) => format!("={}", active(object.get::<CronJob>().unwrap())),
        Action::Event(note) => note.reason.to_owned(),
        other => panic!("{other:?}"),
    };
    let steps = |action: &Action| match action {
        Action::Together(actions) => actions.iter().map(step).collect(),
        action => vec![step(action)],
    };
    plan::plan(view, at(now)).actions.iter().flat_map(steps).collect()
}

#[test]
fn cronjob_creates_one_job_per_scheduled_time() {
    let none = json!({});
    let minute = "2026-01-01T00:01:05Z";
    let first = "tick-29453761";
    assert_eq!(
        summarize_plan(&view(none.clone(), none.clone(), &[]), "2026-01-01T00:00:59Z"),
        Vec::<String>::new()
    );
    assert_eq!(summarize_plan(&view(none.clone(), none.clone(), &[]), minute), [format!("+{first}")]);
    assert_eq!(
        summarize_plan(&view(none.clone(), none.clone(), &[(first, "")]), minute),
        [format!("={first}")]
    );
    assert_eq!(summarize_plan(&view(json!({"suspend": true}), none, &[]), minute), Vec::<String>::new());
}

#[test]
fn cronjob_concurrency_policy_allows_forbids_or_replaces() {
    let active = json!({"active": [{"name": "old", "namespace": "ns", "uid": "old"}], "lastScheduleTime": "2026-01-01T00:01:00Z"});
    let check = |policy: &str, expected: &[&str]| {
        let view = view(json!({"concurrencyPolicy": policy}), active.clone(), &[("old", "")]);
        assert_eq!(summarize_plan(&view, "2026-01-01T00:02:00Z"), expected, "{policy}");
    };
    check("Allow", &["+tick-29453762"]);
    check("Forbid", &["JobAlreadyActive"]);
    check("Replace", &["-old", "=", "+tick-29453762"]);
    let ended = view(json!({"suspend": true}), active, &[("old", "Complete")]);
    assert_eq!(summarize_plan(&ended, "2026-01-01T00:02:00Z"), ["SawCompletedJob", "="]);
}

#[test]
fn cronjob_history_limits_delete_oldest_finished_jobs() {
    let jobs = [("a", "Complete"), ("b", "Complete"), ("c", "Failed"), ("d", "Failed")];
    let limits = json!({"suspend": true, "successfulJobsHistoryLimit": 1, "failedJobsHistoryLimit": 0});
    let status = json!({"lastScheduleTime": "2026-01-01T00:01:00Z"});
    assert_eq!(summarize_plan(&view(limits, status, &jobs), "2026-01-01T00:01:10Z"), ["-a", "-c", "-d"]);
}

#[test]
fn cronjob_with_impossible_date_emits_invalid_schedule() {
    let never = view(json!({"schedule": "0 0 31 2 *"}), json!({}), &[]);
    assert_eq!(summarize_plan(&never, "2026-01-01T00:01:05Z"), ["InvalidSchedule"]);
}

#[test]
fn cronjob_schedule_change_waits_for_next_time() {
    let view = CronJobReconcileInput { is_rescheduled: true, ..view(json!({}), json!({}), &[]) };
    let plan = plan::plan(&view, at("2026-01-01T00:05:20Z"));
    assert_eq!((plan.actions.len(), plan.requeue.unwrap().as_secs()), (0, 40));
}

#[test]
fn cronjob_writes_status_first_and_prunes_history_independently() {
    let status = json!({"active": [{"uid": "old"}]});
    let view = view(json!({"successfulJobsHistoryLimit": 0}), status, &[("old", "Complete")]);
    let actions = plan::plan(&view, at("2026-01-01T00:02:00Z")).actions;
    let [Action::UpdateStatus(_), Action::Together(writes)] = &actions[..] else { panic!("{actions:?}") };
    assert!(matches!(writes[..], [Action::Delete(_), Action::Create(..)]));
}

#[test]
fn cronjob_records_its_existing_job_for_the_due_time() {
    let status = json!({"lastScheduleTime": "2026-01-01T00:01:00Z"});
    let view = view(json!({}), status, &[("tick-29453762", "")]);
    assert_eq!(summarize_plan(&view, "2026-01-01T00:02:00Z"), ["UnexpectedJob", "=tick-29453762"]);
}
