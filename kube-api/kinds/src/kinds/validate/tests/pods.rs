//! Tests for pod spec validation.

use serde_json::{Value, json};

use super::{assert_first_errors, validation_errors};

fn with_context(context: Value) -> Value {
    json!({"containers": [{"name": "a", "image": "x"}], "securityContext": context})
}

#[test]
fn pod_sysctls_and_fs_group_are_validated() {
    let sysctls = |names: &[&str]| {
        let list: Vec<_> = names.iter().map(|name| json!({"name": name, "value": "1"})).collect();
        with_context(json!({"sysctls": list}))
    };
    let shared = |field: &str, name: &str| {
        let mut spec = sysctls(&[name]);
        spec[field] = true.into();
        spec
    };
    let at = "spec.securityContext.sysctls";
    assert_first_errors(
        "",
        "pods",
        &[
            (sysctls(&["kernel.shm_rmid_forced", "net/ipv4/conf/eth0.100/rp_filter"]), ""),
            (
                sysctls(&["Kernel.x"]),
                &format!(
                    "{at}[0].name: Invalid value: \"Kernel.x\": must have at most 253 characters and match regex ^([a-z0-9]([-_a-z0-9]*[a-z0-9])?[\\./])*[a-z0-9]([-_a-z0-9]*[a-z0-9])?$"
                ),
            ),
            (sysctls(&[&"a".repeat(254)]), &format!("{at}[0].name: Invalid value")),
            (sysctls(&[""]), &format!("{at}[0].name: Required value")),
            (sysctls(&["a.b", "a.b"]), &format!("{at}[1].name: Duplicate value: \"a.b\"")),
            (
                shared("hostNetwork", "net.core.somaxconn"),
                &format!(
                    "{at}[0].name: Invalid value: \"net.core.somaxconn\": may not be specified when 'hostNetwork' is true"
                ),
            ),
            (shared("hostNetwork", "net/core/somaxconn"), &format!("{at}[0].name: Invalid value")),
            (shared("hostNetwork", "kernel.sem"), ""),
            (
                shared("hostIPC", "kernel.sem"),
                &format!(
                    "{at}[0].name: Invalid value: \"kernel.sem\": may not be specified when 'hostIPC' is true"
                ),
            ),
            (shared("hostIPC", "fs.mqueue.msg_max"), &format!("{at}[0].name: Invalid value")),
            (
                with_context(json!({"fsGroup": -1})),
                "spec.securityContext.fsGroup: Invalid value: -1: must be between 0 and 2147483647, inclusive",
            ),
            (
                with_context(json!({"fsGroupChangePolicy": "Never"})),
                "spec.securityContext.fsGroupChangePolicy: Unsupported value: \"Never\": supported values: \"Always\", \"OnRootMismatch\"",
            ),
        ],
    );
}

#[test]
fn seccomp_and_app_armor_profiles_are_validated() {
    let seccomp = |profile: Value| with_context(json!({"seccompProfile": profile}));
    let app_armor = |profile: Value| with_context(json!({"appArmorProfile": profile}));
    let one = "spec.securityContext.seccompProfile";
    let other = "spec.securityContext.appArmorProfile";
    assert_first_errors(
        "",
        "pods",
        &[
            (seccomp(json!({"type": "RuntimeDefault"})), ""),
            (seccomp(json!({"type": "Localhost", "localhostProfile": "a/b.json"})), ""),
            (
                seccomp(json!({"localhostProfile": "a"})),
                &format!("{one}.type: Required value: type is required when seccompProfile is set"),
            ),
            (
                seccomp(json!({"type": "Odd"})),
                &format!(
                    "{one}.type: Unsupported value: \"Odd\": supported values: \"Localhost\", \"RuntimeDefault\", \"Unconfined\""
                ),
            ),
            (
                seccomp(json!({"type": "Localhost"})),
                &format!(
                    "{one}.localhostProfile: Required value: must be set when seccomp type is Localhost"
                ),
            ),
            (
                seccomp(json!({"type": "Localhost", "localhostProfile": "../a"})),
                &format!("{one}.localhostProfile: Invalid value: \"../a\": must not contain '..'"),
            ),
            (
                seccomp(json!({"type": "Unconfined", "localhostProfile": "a"})),
                &format!(
                    "{one}.localhostProfile: Invalid value: {{\"Type\":\"Unconfined\",\"LocalhostProfile\":\"a\"}}: can only be set when seccomp type is Localhost"
                ),
            ),
            (app_armor(json!({"type": "Localhost", "localhostProfile": "a"})), ""),
            (
                app_armor(json!({"type": "Localhost", "localhostProfile": " a"})),
                &format!(
                    "{other}.localhostProfile: Invalid value: \" a\": must not be padded with whitespace"
                ),
            ),
            (
                app_armor(json!({"type": "Localhost"})),
                &format!(
                    "{other}.localhostProfile: Required value: must be set when AppArmor type is Localhost"
                ),
            ),
        ],
    );
    let annotated = json!({"metadata": {"annotations": {"container.apparmor.security.beta.kubernetes.io/a": "unconfined"}},
        "spec": app_armor(json!({"type": "RuntimeDefault"}))});
    assert_eq!(
        validation_errors("", "pods", annotated),
        [
            "spec.containers[0].securityContext.appArmorProfile.type: Forbidden: apparmor type in annotation and field must match"
        ]
    );
}

#[test]
fn host_users_false_forbids_host_namespaces() {
    let own =
        |field: &str| json!({"containers": [{"name": "a", "image": "x"}], "hostUsers": false, field: true});
    assert_first_errors(
        "",
        "pods",
        &[
            (own("enableServiceLinks"), ""),
            (own("hostNetwork"), "spec.hostNetwork: Forbidden: when `hostUsers` is false"),
            (own("hostPID"), "spec.HostPID: Forbidden: when `hostUsers` is false"),
            (own("hostIPC"), "spec.HostIPC: Forbidden: when `hostUsers` is false"),
        ],
    );
}

#[test]
fn volume_mount_sub_path_and_options_are_validated() {
    let mount = |mount: Value| {
        let mut full = json!({"name": "v", "mountPath": "/m"});
        full.as_object_mut().unwrap().extend(mount.as_object().unwrap().clone());
        json!({"containers": [{"name": "a", "image": "x", "volumeMounts": [full]}], "volumes": [{"name": "v"}]})
    };
    let at = "spec.containers[0].volumeMounts";
    assert_first_errors(
        "",
        "pods",
        &[
            (mount(json!({"subPath": "a/b"})), ""),
            (
                mount(json!({"subPath": "/a"})),
                &format!("{at}.subPath: Invalid value: \"/a\": must be a relative path"),
            ),
            (
                mount(json!({"subPath": "a/../b"})),
                &format!("{at}.subPath: Invalid value: \"a/../b\": must not contain '..'"),
            ),
            (
                mount(json!({"subPath": "a", "subPathExpr": "b"})),
                &format!(
                    "{at}[0].subPathExpr: Invalid value: \"b\": subPathExpr and subPath are mutually exclusive"
                ),
            ),
            (mount(json!({"mountPath": ""})), &format!("{at}[0].mountPath: Required value")),
            (
                mount(json!({"mountPropagation": "Bidirectional"})),
                &format!(
                    "{at}.mountPropagation: Forbidden: Bidirectional mount propagation is available only to privileged containers"
                ),
            ),
            (
                mount(json!({"recursiveReadOnly": "Enabled"})),
                &format!("{at}.recursiveReadOnly: Forbidden: may only be specified when readOnly is true"),
            ),
        ],
    );
}

#[test]
fn pod_error_field_paths_match_upstream() {
    let with = |field: &str, value: Value| json!({"containers": [{"name": "a", "image": "x"}], field: value});
    let spread = json!({"maxSkew": 1, "topologyKey": "a", "whenUnsatisfiable": "DoNotSchedule"});
    let debugger = |target: &str| json!([{"name": "d", "image": "x", "targetContainerName": target}]);
    assert_first_errors(
        "",
        "pods",
        &[
            (
                with("topologySpreadConstraints", json!([spread, spread])),
                "spec.topologySpreadConstraints[0].{topologyKey, whenUnsatisfiable}: Duplicate value",
            ),
            (
                with("dnsConfig", json!({"options": [{"value": "1"}]})),
                "spec.dnsConfig.options[0]: Required value: must not be empty",
            ),
            (with("ephemeralContainers", debugger("a")), "spec.ephemeralContainers: Forbidden"),
            (
                with("ephemeralContainers", debugger("d")),
                "spec.ephemeralContainers[0].targetContainerName: Not found: \"d\"",
            ),
        ],
    );
}

#[test]
fn container_resource_claims_reject_duplicate_and_unknown_names() {
    let with = |claims: Value| {
        json!({"resourceClaims": [{"name": "a", "resourceClaimName": "a"}, {"name": "b", "resourceClaimName": "b"}],
            "containers": [{"name": "c", "image": "x", "resources": {"claims": claims}}]})
    };
    let at = "spec.containers[0].resources.claims[1]";
    let part = json!({"name": "a", "request": "r"});
    assert_first_errors(
        "",
        "pods",
        &[
            (with(json!([{"name": "a"}, {"name": "b"}])), ""),
            (with(json!([part, {"name": "a", "request": "s"}])), ""),
            (with(json!([{"name": "a"}, part])), &format!("{at}: Duplicate value: \"a\"")),
            (with(json!([part, {"name": "a"}])), &format!("{at}: Duplicate value: \"a\"")),
            (with(json!([part, part])), &format!("{at}: Duplicate value: \"a/r\"")),
            (
                with(json!([part, {"name": "z"}])),
                &format!("{at}: Not found: \"z\": must be one of the names in pod.spec.resourceClaims: a, b"),
            ),
        ],
    );
}

#[test]
fn container_restart_policy_rules_are_validated() {
    let with = |list: &str, policy: &str, rules: Value| {
        let container =
            json!({"name": "b", "image": "x", "restartPolicy": policy, "restartPolicyRules": rules});
        let mut spec = json!({"containers": [{"name": "a", "image": "x"}]});
        match list {
            "containers" => spec[list][0] = container,
            _ => spec[list] = json!([container]),
        }
        spec
    };
    let rule = |action: &str, operator: &str| json!([{"action": action, "exitCodes": {"operator": operator, "values": [42]}}]);
    let at = "spec.containers[0].restartPolicyRules";
    assert_first_errors(
        "",
        "pods",
        &[
            (with("containers", "Never", rule("Restart", "In")), ""),
            (with("initContainers", "Never", rule("Restart", "NotIn")), ""),
            (
                with("containers", "Never", rule("RestartAllContainers", "In")),
                &format!(
                    "{at}[0].action: Unsupported value: \"RestartAllContainers\": supported values: \"Restart\""
                ),
            ),
            (
                with("containers", "Never", rule("Restart", "Is")),
                &format!(
                    "{at}[0].exitCodes.operator: Unsupported value: \"Is\": supported values: \"In\", \"NotIn\""
                ),
            ),
            (
                with("containers", "Never", json!([{"action": "Restart"}])),
                &format!("{at}[0].exitCodes: Required value: must be specified"),
            ),
            (
                with("initContainers", "Always", rule("Restart", "In")),
                "spec.initContainers[0].restartPolicyRules: Forbidden: restartPolicyRules are not allowed for init containers with restart policy Always",
            ),
        ],
    );
}
