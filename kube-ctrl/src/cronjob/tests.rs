use super::schedule::{Schedule, zone};
use super::timing::Timing;
use super::{View, plan};
use crate::runner::Action;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::{CronJob, Job};
use serde_json::{Value, json};
use std::sync::Arc;

fn at(time: &str) -> Timestamp {
    time.parse().unwrap()
}

#[test]
fn times_follow_the_fields_and_the_zone() {
    let check = |text: &str, name: &str, after: &str, expected: &str| {
        let schedule = Schedule::parse(text, zone(Some(name)).unwrap()).unwrap();
        assert_eq!(schedule.next(at(after)), Some(at(expected)), "{text} {name} {after}");
    };
    check("* * * * *", "UTC", "2026-01-01T00:00:00Z", "2026-01-01T00:01:00Z");
    check("*/15 * * * *", "UTC", "2026-01-01T00:01:30Z", "2026-01-01T00:15:00Z");
    check("5/20 3 * * *", "UTC", "2026-01-01T03:05:00Z", "2026-01-01T03:25:00Z");
    check("30 2 29 feb ?", "UTC", "2026-01-01T00:00:00Z", "2028-02-29T02:30:00Z");
    check("0 9 * * mon-fri", "UTC", "2026-01-02T09:00:00Z", "2026-01-05T09:00:00Z");
    // Where both kinds of days are chosen, either will do.
    check("0 0 13 * fri", "UTC", "2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z");
    check("0 0 */2 * fri", "UTC", "2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z");
    check("@daily", "Europe/Berlin", "2026-01-01T00:00:00Z", "2026-01-01T23:00:00Z");
    check("@every 90s", "UTC", "2026-01-01T00:00:00Z", "2026-01-01T00:01:30Z");
    // An hour that is left out, and one that comes twice.
    check("30 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00Z", "2026-03-30T00:30:00Z");
    check("30 2 * * *", "Europe/Berlin", "2026-10-25T00:30:00Z", "2026-10-25T01:30:00Z");
    assert!(Schedule::parse("* * *", zone(None).unwrap()).is_err());
    assert!(Schedule::parse("*/0 * * * *", zone(None).unwrap()).is_err());
    assert!(zone(Some("Mars/Base")).is_err());
    let never = Schedule::parse("0 0 31 2 *", zone(None).unwrap()).unwrap();
    assert_eq!(never.next(at("2026-01-01T00:00:00Z")), None);
}

#[test]
fn the_latest_of_missed_times_is_due() {
    let check = |text: &str, now: &str, deadline: Option<i64>, expected: Option<(&str, bool)>| {
        let schedule = Schedule::parse(text, zone(None).unwrap()).unwrap();
        let timing = Timing { schedule: &schedule, served: at("2026-01-01T00:00:00Z"), now: at(now) };
        let due = timing.due(deadline).map(|due| (due.at, due.many_missed));
        assert_eq!(due, expected.map(|(time, many)| (at(time), many)), "{text} {now}");
    };
    check("0 * * * *", "2026-01-01T00:59:59Z", None, None);
    check("0 * * * *", "2026-01-01T01:00:00Z", None, Some(("2026-01-01T01:00:00Z", false)));
    check("0 * * * *", "2026-01-01T05:30:00Z", None, Some(("2026-01-01T05:00:00Z", false)));
    check("* * * * *", "2026-01-02T00:00:30Z", None, Some(("2026-01-02T00:00:00Z", true)));
    check("0 9 * * mon-fri", "2026-01-11T12:00:00Z", None, Some(("2026-01-09T09:00:00Z", false)));
    check("0 * * * *", "2026-01-01T05:30:00Z", Some(60), None);
}

fn view(spec: Value, status: Value, jobs: &[(&str, &str)]) -> View {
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
            over => json!([{"type": over, "status": "True"}]),
        };
        let job = json!({"metadata": {"name": name, "namespace": "ns", "uid": name, "annotations": due}, "status": {"conditions": conditions}});
        Arc::new(serde_json::from_value::<Job>(job).unwrap())
    };
    View { cron: Arc::new(cron), jobs: jobs.iter().map(job).collect() }
}

/// What a plan does: `+name`, `-name`, `=` and the active jobs of a new status, and the reasons of events.
fn steps(view: &View, now: &str) -> Vec<String> {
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
    plan::plan(view, at(now)).actions.iter().map(step).collect()
}

#[test]
fn a_job_starts_once_for_its_time() {
    let (none, minute) = (json!({}), "2026-01-01T00:01:05Z");
    let first = "tick-29453761";
    assert_eq!(steps(&view(none.clone(), none.clone(), &[]), "2026-01-01T00:00:59Z"), Vec::<String>::new());
    assert_eq!(steps(&view(none.clone(), none.clone(), &[]), minute), [format!("+{first}")]);
    assert_eq!(steps(&view(none.clone(), none.clone(), &[(first, "")]), minute), [format!("={first}")]);
    assert_eq!(steps(&view(json!({"suspend": true}), none, &[]), minute), Vec::<String>::new());
}

#[test]
fn what_still_runs_is_left_replaced_or_waited_for() {
    let active = json!({"active": [{"name": "old", "namespace": "ns", "uid": "old"}], "lastScheduleTime": "2026-01-01T00:01:00Z"});
    let check = |policy: &str, expected: &[&str]| {
        let view = view(json!({"concurrencyPolicy": policy}), active.clone(), &[("old", "")]);
        assert_eq!(steps(&view, "2026-01-01T00:02:00Z"), expected, "{policy}");
    };
    check("Allow", &["+tick-29453762"]);
    check("Forbid", &["JobAlreadyActive"]);
    check("Replace", &["-old", "=", "+tick-29453762"]);
    let ended = view(json!({"suspend": true}), active, &[("old", "Complete")]);
    assert_eq!(steps(&ended, "2026-01-01T00:02:00Z"), ["SawCompletedJob", "="]);
}

#[test]
fn only_the_newest_ended_jobs_are_kept() {
    let jobs = [("a", "Complete"), ("b", "Complete"), ("c", "Failed"), ("d", "Failed")];
    let limits = json!({"suspend": true, "successfulJobsHistoryLimit": 1, "failedJobsHistoryLimit": 0});
    let status = json!({"lastScheduleTime": "2026-01-01T00:01:00Z"});
    assert_eq!(steps(&view(limits, status, &jobs), "2026-01-01T00:01:10Z"), ["-a", "-c", "-d"]);
}

#[test]
fn a_day_that_never_comes_is_told() {
    let never = view(json!({"schedule": "0 0 31 2 *"}), json!({}), &[]);
    assert_eq!(steps(&never, "2026-01-01T00:01:05Z"), ["InvalidSchedule"]);
}
