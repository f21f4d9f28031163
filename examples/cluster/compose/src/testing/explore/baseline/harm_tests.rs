use serde_json::{Value, json};

use super::tests::state;
use super::*;

type Changes = Vec<(&'static str, Value)>;

#[track_caller]
fn check(clean: &Changes, actual: &Changes, caches: Caches, expected: &[&str]) {
    let rules = IgnoreRules::default();
    let written = BTreeSet::from(["pods", "configmaps"].map(str::to_owned));
    let clean = state(clean);

    let differences = Baseline::new(&clean, &rules, written).differences(&state(actual), caches);
    assert_eq!(Vec::from_iter(differences.iter().map(Difference::describe)), expected);
}

fn pod(key: &'static str, phase: &str) -> (&'static str, Value) {
    let ready = json!({"type": "Ready", "status": if phase == "Running" { "True" } else { "False" }});
    let metadata = json!({"uid": key, "generateName": "db-"});
    (key, json!({"metadata": metadata, "status": {"phase": phase, "conditions": [ready]}}))
}

fn gone(key: &'static str) -> (&'static str, Value) {
    (key, Value::Null)
}

const A: &str = "pods/db-aaaaa";
const B: &str = "pods/db-bbbbb";
const C: &str = "pods/db-ccccc";
const D: &str = "pods/db-ddddd";

#[test]
fn baseline_counts_pod_deletions_but_not_a_surplus_that_never_ran() {
    let clean = vec![pod(A, "Running"), pod(B, "Running")];
    let with = |changes: Changes| [clean.clone(), changes].concat();
    let deleted = ["deletions of pods/db-*: 1, but 0 in the clean run"];

    check(&clean, &with(vec![gone(A), pod(C, "Running")]), Caches::Stale, &deleted);
    check(&clean, &with(vec![pod(C, "Running"), gone(C)]), Caches::Stale, &deleted);
    check(&clean, &with(vec![pod(C, "Pending"), gone(C)]), Caches::Stale, &[]);
    check(&clean, &with(vec![pod(C, "Succeeded"), gone(C)]), Caches::Stale, &[]);

    let replaced = vec![pod(A, "Running"), pod(C, "Pending"), gone(C), pod(B, "Running")];
    check(&clean, &replaced, Caches::Stale, &deleted);
}

#[test]
fn baseline_finds_a_restart_that_takes_too_many_pods_down() {
    let running = |key| pod(key, "Running");
    let one_by_one = vec![running(A), running(B), gone(A), running(C), gone(B), running(D)];
    let hasty = vec![running(A), running(B), gone(A), pod(C, "Pending"), gone(B), running(C), running(D)];

    let shortage = "a deletion left 0 of pods/db-* ready, but at least 1 in the clean run";
    check(&one_by_one, &hasty, Caches::Stale, &[shortage]);
    check(&hasty, &one_by_one, Caches::Stale, &[]);
}

#[test]
fn baseline_finds_a_job_that_runs_twice() {
    let key = "jobs.batch/migrate";
    let once = vec![(key, json!({"spec": {"template": {}}})), gone(key)];
    let twice = [once.clone(), once.clone()].concat();
    check(&once, &twice, Caches::Stale, &["runs of jobs/migrate: 2, but 1 in the clean run"]);
}

#[test]
fn baseline_finds_a_reverted_setting_unless_it_is_a_lock_or_rewound() {
    let changes = |field: &str, values: &[&str]| -> Changes {
        values.iter().map(|value| ("configmaps/db", json!({field: {"size": value}}))).collect()
    };
    let clean = changes("data", &["large"]);
    let reverted = changes("data", &["large", "small", "large"]);

    let finding = r#"configmaps/db data.size was "small" for a while, unlike in the clean run"#;
    check(&clean, &reverted, Caches::Current, &[finding]);
    check(&clean, &reverted, Caches::Rewound, &[]);
    check(&reverted, &changes("data", &["large", "small", "large", "small", "large"]), Caches::Current, &[]);
    check(&changes("status", &["ok"]), &changes("status", &["ok", "error", "ok"]), Caches::Current, &[]);
}
