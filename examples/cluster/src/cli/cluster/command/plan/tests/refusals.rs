use serde_json::{Value, json};

use super::dump::{ask, node, stored, template, with_pods, workload};

/// Checks that the pod `w-0` keeps its node `a` in a drain and in a consolidation, unless `flag` is given.
#[track_caller]
fn assert_needs_flag(mut objects: Vec<Value>, flag: &str, other_flag: &str, field: &str) {
    // A consolidation keeps this node, so that the pod has somewhere to go.
    let mut control_plane = node("c");
    control_plane["metadata"]["labels"] = json!({"node-role.kubernetes.io/control-plane": ""});
    objects.push(control_plane);
    let answer = |command: &str, flag: &str| ask(&format!("{command} {flag}"), &objects, &[]);

    let refused = answer("drain a", other_flag);
    assert_eq!(refused[field], json!(["default/w-0"]), "{refused:#}");
    assert_eq!(refused["complete"], json!(false));
    assert_eq!(answer("drain a", flag)["complete"], json!(true));

    assert_eq!(answer("consolidate", other_flag)["kept"][0]["node"], "a");
    assert_eq!(answer("consolidate", flag)["kept"][0]["node"], "c");
}

#[test]
fn plan_refuses_to_lose_empty_dir_data_without_flag() {
    let volumes = json!([{"name": "data", "emptyDir": {}}]);
    let mut objects = with_pods(workload("ReplicaSet", json!({"replicas": 1})), &["a"]);
    objects[0]["spec"]["volumes"] = volumes.clone();
    objects[1]["spec"]["template"]["spec"]["volumes"] = volumes;

    assert_needs_flag(objects, "--delete-emptydir-data", "--force", "needsDeleteEmptydirData");
}

#[test]
fn plan_refuses_to_lose_pod_without_controller_unless_forced() {
    let mut pod = stored("v1", "Pod", "w-0", template("1"));
    pod["spec"]["nodeName"] = "a".into();
    pod["status"] = json!({"phase": "Running"});

    assert_needs_flag(vec![pod], "--force", "--delete-emptydir-data", "needsForce");
}

#[test]
fn plan_refuses_pod_whose_daemon_set_is_gone_unless_forced() {
    let mut objects = with_pods(workload("DaemonSet", json!({})), &["a"]);
    assert_eq!(ask("drain a", &objects, &[])["complete"], json!(true));

    objects.pop();
    assert_needs_flag(objects, "--force", "--delete-emptydir-data", "needsForce");
}
