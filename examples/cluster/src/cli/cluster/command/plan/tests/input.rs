use serde_json::{Value, json};

use super::dump::{ask, assert_mentions, node, stored, template, with_pods, workload};
use super::plan_with;

fn manifest(kind: &str) -> Value {
    let mut manifest = workload(kind, json!({}));
    manifest["metadata"] = json!({"name": "new"});
    manifest
}

fn bystander() -> Vec<Value> {
    with_pods(workload("ReplicaSet", json!({"replicas": 1})), &["a"])
}

#[test]
fn plan_add_gives_exported_objects_their_pods() {
    let agent = with_pods(workload("DaemonSet", json!({})), &["a", "b"]);
    let answer = ask("consolidate --add FILE", &agent, &[node("c")]);
    assert_eq!(answer["initialPlacements"][0]["node"], "c");

    let mut copy = workload("Deployment", json!({"replicas": 2}));
    copy["metadata"]["name"] = "w2".into();
    let answer = ask("consolidate --add FILE", &bystander(), &[copy]);
    assert_eq!(answer["initialPlacements"].as_array().unwrap().len(), 2);
}

#[test]
fn plan_fit_stops_at_quota_of_namespace() {
    let quota = json!({"metadata": {"namespace": "team"}, "spec": {"hard": {"pods": "3"}}});
    let objects = [bystander(), vec![stored("v1", "ResourceQuota", "q", quota)]].concat();

    for kind in ["Deployment", "StatefulSet"] {
        let answer = ask("fit FILE -n team", &objects, &[manifest(kind)]);
        assert_eq!(answer["workloads"][0]["count"], 3, "{kind}");
        assert_mentions(&answer["workloads"][0]["unplaced"]["message"], "exceeded quota");
        assert_eq!(answer["warnings"], json!([]));
    }
    assert_eq!(ask("fit FILE", &objects, &[manifest("Deployment")])["workloads"][0]["count"], 7);
}

#[test]
fn plan_add_names_rejected_pods() {
    let limits = json!({"spec": {"limits": [{"type": "Container", "min": {"cpu": "2"}}]}});
    let objects = [bystander(), vec![stored("v1", "LimitRange", "l", limits)]].concat();
    let mut pod = stored("v1", "Pod", "bare", template("1"));
    pod["metadata"] = json!({"name": "bare"});

    let answer = ask("drain b --add FILE", &objects, &[pod]);
    assert_eq!(answer["rejected"][0]["pod"], "default/bare");
    assert_mentions(&answer["rejected"], "minimum cpu usage");
}

#[test]
fn plan_suggests_version_flag_only_if_version_is_guessed() {
    let node = stored("v1", "Node", "a", json!({})).to_string();
    for (command, is_suggested) in [("drain a", true), ("drain a --emulated-version 1.36", false)] {
        let lines = plan_with(command, &node, "").unwrap().lines;
        assert_eq!(
            lines.iter().any(|line| line.contains("pass --emulated-version")),
            is_suggested,
            "{command}"
        );
    }
}

#[test]
fn plan_names_version_and_missing_kinds_of_dump() {
    let answer = ask("drain b", &bystander(), &[]);
    assert_eq!([&answer["version"], &answer["versionSource"]], ["1.35", "kubelets"]);
    assert_mentions(&answer["assumptions"], "ResourceQuota");
    assert_eq!(ask("drain b --emulated-version 1.36", &bystander(), &[])["version"], "1.36");

    let bare = stored("v1", "Node", "a", json!({})).to_string();
    let warnings = plan_with("drain a", &bare, "").unwrap().json["warnings"].take();
    assert_mentions(&warnings, "the input has no version");
    assert_mentions(&warnings, "these may be missing: PodDisruptionBudget, ResourceQuota");
    assert!(plan_with("drain a --emulated-version new", &bare, "").is_err());
}

#[test]
fn plan_add_warns_if_ordered_stateful_set_would_wait() {
    for (replicas, warnings) in [(7, 0), (10, 1)] {
        let mut set = manifest("StatefulSet");
        set["spec"]["replicas"] = replicas.into();
        let answer = ask("fit FILE --add FILE", &bystander(), &[set]);
        assert_eq!(answer["warnings"].to_string().matches("while one is Pending").count(), warnings);
    }
}
