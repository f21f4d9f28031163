//! Validation tests for Windows pods, PV node affinity, and Job failure and success policies.

use serde_json::{Value, json};

use super::assert_first_errors;

#[test]
fn pod_os_and_windows_options_are_validated() {
    let on = |os: &str, context: Value| json!({"os": {"name": os}, "containers": [{"name": "a", "image": "x"}], "securityContext": context});
    let options = |options: Value| on("windows", json!({"windowsOptions": options}));
    let user = |name: &str| options(json!({"runAsUserName": name}));
    let at = "spec.securityContext.windowsOptions";
    let user_name_error = |text: &str| format!("{at}.runAsUserName: Invalid value: {text}");
    let mut host_process_pod = options(json!({"hostProcess": true}));
    let mut mixed = host_process_pod.clone();
    host_process_pod["hostNetwork"] = true.into();
    mixed["containers"][0]["securityContext"] = json!({"windowsOptions": {"hostProcess": false}});
    assert_first_errors(
        "",
        "pods",
        &[
            (on("linux", json!({"runAsUser": 1})), ""),
            (
                on("plan9", json!({})),
                "spec.os: Unsupported value: \"plan9\": supported values: \"linux\", \"windows\"",
            ),
            (
                on("windows", json!({"runAsUser": 1})),
                "spec.securityContext.runAsUser: Forbidden: cannot be set for a windows pod",
            ),
            (
                on("linux", json!({"windowsOptions": {}})),
                "spec.securityContext.windowsOptions: Forbidden: windows options cannot be set for a linux pod",
            ),
            (user("NT AUTHORITY\\Local Service"), ""),
            (user("a.example\\b"), ""),
            (
                user("a\\b\\c"),
                &user_name_error("\"a\\\\b\\\\c\": runAsUserName cannot contain more than one backslash"),
            ),
            (user(".a\\b"), &user_name_error("\".a\\\\b\": runAsUserName's Domain doesn't match")),
            (user(". ."), &user_name_error("\". .\": runAsUserName's User cannot contain only periods")),
            (user("a/b"), &user_name_error("\"a/b\": runAsUserName's User cannot contain the following")),
            (
                options(json!({"gmsaCredentialSpec": ""})),
                &format!("{at}.gmsaCredentialSpec: Invalid value: \"\""),
            ),
            (host_process_pod, ""),
            (
                options(json!({"hostProcess": true})),
                "spec.hostNetwork: Invalid value: false: hostNetwork must be true",
            ),
            (
                mixed,
                "spec.containers[0].securityContext.windowsOptions.hostProcess: Invalid value: false: pod hostProcess value must be identical",
            ),
        ],
    );
}

#[test]
fn pv_node_affinity_is_validated() {
    let volume = |affinity: Value| json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "local": {"path": "/a"}, "nodeAffinity": affinity});
    let on = |operator: &str| json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "a", "operator": operator, "values": ["b"]}]}]}});
    let at = "spec.nodeAffinity.required";
    assert_first_errors(
        "",
        "persistentvolumes",
        &[
            (volume(on("In")), ""),
            (volume(json!({})), &format!("{at}: Required value: must specify required node constraints")),
            (
                volume(json!({"required": {"nodeSelectorTerms": []}})),
                &format!("{at}.nodeSelectorTerms: Required value: must have at least one node selector term"),
            ),
            (
                volume(on("Near")),
                &format!("{at}.nodeSelectorTerms[0].matchExpressions[0].operator: Invalid value: \"Near\""),
            ),
        ],
    );
}

fn job(with: Value) -> Value {
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "a", "image": "x"}]});
    let mut job = json!({"template": {"spec": pod}, "completionMode": "Indexed", "completions": 3});
    for (key, value) in with.as_object().unwrap() {
        job[key] = value.clone();
    }
    job
}

#[test]
fn job_pod_failure_policy_is_validated() {
    let rule = |rule: Value| job(json!({"podFailurePolicy": {"rules": [rule]}}));
    let codes = |codes: Value| rule(json!({"action": "FailJob", "onExitCodes": codes}));
    let at = "spec.podFailurePolicy.rules[0]";
    assert_first_errors(
        "batch",
        "jobs",
        &[
            (codes(json!({"containerName": "a", "operator": "In", "values": [1, 5]})), ""),
            (
                codes(json!({"containerName": "b", "operator": "In", "values": [1]})),
                &format!(
                    "{at}.onExitCodes.containerName: Invalid value: \"b\": must be one of the container"
                ),
            ),
            (
                codes(json!({"operator": "In", "values": [0]})),
                &format!("{at}.onExitCodes.values[0]: Invalid value: 0: must not be 0 for the In operator"),
            ),
            (
                codes(json!({"operator": "NotIn", "values": [1, 1]})),
                &format!("{at}.onExitCodes.values[1]: Duplicate value: 1"),
            ),
            (
                codes(json!({"operator": "NotIn", "values": [2, 1]})),
                &format!("{at}.onExitCodes.values: Invalid value: [2,1]: must be ordered"),
            ),
            (
                codes(json!({"values": [1]})),
                &format!("{at}.onExitCodes.operator: Required value: valid values: [\"In\" \"NotIn\"]"),
            ),
            (
                rule(json!({"action": "Count"})),
                &format!(
                    "{at}: Invalid value: specifying one of OnExitCodes and OnPodConditions is required"
                ),
            ),
            (
                rule(json!({"action": "FailIndex", "onPodConditions": [{"type": "a"}]})),
                &format!(
                    "{at}.action: Invalid value: \"FailIndex\": requires the backoffLimitPerIndex to be set"
                ),
            ),
        ],
    );
}

#[test]
fn job_success_policy_is_validated() {
    let rule = |rule: Value| job(json!({"successPolicy": {"rules": [rule]}}));
    let at = "spec.successPolicy.rules[0]";
    assert_first_errors(
        "batch",
        "jobs",
        &[
            (rule(json!({"succeededIndexes": "0-1", "succeededCount": 2})), ""),
            (
                rule(json!({})),
                &format!("{at}: Required value: at least one of succeededCount or succeededIndexes"),
            ),
            (
                rule(json!({"succeededIndexes": "0-3"})),
                &format!(
                    "{at}.succeededIndexes: Invalid value: \"0-3\": error parsing succeededIndexes: too large index: \"3\""
                ),
            ),
            (
                rule(json!({"succeededIndexes": "0", "succeededCount": 2})),
                &format!(
                    "{at}.succeededCount: Invalid value: 2: must be less than or equal to 1 (the number of indexes"
                ),
            ),
            (
                rule(json!({"succeededCount": 4})),
                &format!(
                    "{at}.succeededCount: Invalid value: 4: must be less than or equal to 3 (the number of specified completions)"
                ),
            ),
            (
                job(json!({"maxFailedIndexes": 1})),
                "spec.backoffLimitPerIndex: Required value: when maxFailedIndexes is specified",
            ),
        ],
    );
}
