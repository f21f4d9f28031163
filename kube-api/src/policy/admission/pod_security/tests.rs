use kube_api_kinds::kinds::Kinds;
use serde_json::json;

use super::*;

fn standard(level: PodSecurityLevel, version: u32) -> PodSecurityStandard {
    PodSecurityStandard { level, version }
}

/// Returns the formatted violations of a pod under a standard.
fn violations_text(level: PodSecurityLevel, version: u32, pod: &Value) -> String {
    format_violations(&standard(level, version).violations(&PodSecurityInput::new(pod)))
}

#[track_caller]
fn check(spec: Value, expected: &str) {
    let pod = json!({"spec": spec});
    assert_eq!(violations_text(PodSecurityLevel::Baseline, standard::LATEST, &pod), expected, "{pod}");
}

fn spec_with_container(container: Value) -> Value {
    let mut container = container;
    container["name"] = json!("a");
    json!({"containers": [container]})
}

#[test]
fn security_pod_security_baseline_blocks_host_access() {
    let context = |context: Value| spec_with_container(json!({"securityContext": context}));
    check(spec_with_container(json!({})), "");
    check(json!({"hostPID": true, "hostNetwork": true}), "host namespaces (hostNetwork=true, hostPID=true)");
    check(json!({"volumes": [{"name": "v", "hostPath": {"path": "/"}}]}), "hostPath volumes (volume \"v\")");
    check(
        context(json!({"privileged": true})),
        "privileged (container \"a\" must not set securityContext.privileged=true)",
    );
    check(
        context(json!({"capabilities": {"add": ["SYS_ADMIN", "KILL"]}})),
        "non-default capabilities (container \"a\" must not include \"SYS_ADMIN\" in securityContext.capabilities.add)",
    );
    check(
        context(json!({"procMount": "Unmasked"})),
        "procMount (container \"a\" must not set securityContext.procMount to \"Unmasked\")",
    );
    check(
        context(json!({"windowsOptions": {"hostProcess": true}})),
        "hostProcess (container \"a\" must not set securityContext.windowsOptions.hostProcess=true)",
    );
    check(
        context(json!({"appArmorProfile": {"type": "Unconfined"}})),
        "forbidden AppArmor profile (container \"a\" must not set AppArmor profile type to \"Unconfined\")",
    );
    check(
        context(json!({"seLinuxOptions": {"type": "spc_t", "user": "u"}})),
        "seLinuxOptions (container \"a\" set forbidden securityContext.seLinuxOptions: type \"spc_t\"; user may not be set)",
    );
    check(
        context(json!({"seccompProfile": {"type": "Unconfined"}})),
        "seccompProfile (container \"a\" must not set securityContext.seccompProfile.type to \"Unconfined\")",
    );
    check(
        spec_with_container(json!({"ports": [{"hostPort": 80}, {"hostPort": 443}]})),
        "hostPort (container \"a\" uses hostPorts 443, 80)",
    );
    check(
        spec_with_container(json!({"livenessProbe": {"httpGet": {"host": "169.254.169.254"}}})),
        "probe or lifecycle host (container \"a\" uses probe or lifecycle host \"169.254.169.254\")",
    );
    check(
        json!({"securityContext": {"sysctls": [{"name": "kernel.msgmax"}, {"name": "net.ipv4.tcp_rmem"}]}}),
        "forbidden sysctls (kernel.msgmax)",
    );
}

#[test]
fn security_pod_security_restricted_requires_least_privilege() {
    let latest =
        |spec: Value| violations_text(PodSecurityLevel::Restricted, standard::LATEST, &json!({"spec": spec}));
    assert_eq!(
        latest(spec_with_container(json!({}))),
        "allowPrivilegeEscalation != false (container \"a\" must set securityContext.allowPrivilegeEscalation=false), \
         unrestricted capabilities (container \"a\" must set securityContext.capabilities.drop=[\"ALL\"]), \
         runAsNonRoot != true (pod or container \"a\" must set securityContext.runAsNonRoot=true), \
         seccompProfile (pod or container \"a\" must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\")"
    );
    let mut good = spec_with_container(json!({"securityContext": {
        "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}, "runAsNonRoot": true,
        "seccompProfile": {"type": "RuntimeDefault"},
    }}));
    good["volumes"] = json!([{"name": "v", "emptyDir": {}}]);
    assert_eq!(latest(good.clone()), "");
    good["volumes"] = json!([{"name": "v", "hostPath": {}}, {"name": "w", "nfs": {}}]);
    assert_eq!(
        latest(good.clone()),
        "restricted volume types (volumes \"v\", \"w\" use restricted volume types \"hostPath\", \"nfs\")"
    );
    good["volumes"] = json!([]);
    good["securityContext"] = json!({"runAsUser": 0});
    assert_eq!(latest(good), "runAsUser=0 (pod must not set runAsUser=0)");
    let windows = json!({"os": {"name": "windows"}, "securityContext": {"runAsNonRoot": true}, "containers": [{"name": "a"}]});
    assert_eq!(latest(windows), "");
}

#[test]
fn latest_standard_is_that_of_the_emulated_version() {
    let pod = json!({"spec": {"securityContext": {"sysctls": [{"name": "net.ipv4.tcp_notsent_lowat"}]}}});
    let latest = standard(PodSecurityLevel::Baseline, standard::LATEST);
    let message = |level| violation_message(latest, level, &PodSecurityInput::new(&pod));
    assert!(message(Level::V1_36).unwrap().contains("\"baseline:latest\": forbidden sysctls"));
    assert_eq!(message(Level::V1_37), None);
}

#[test]
fn pod_security_checks_follow_pinned_version() {
    let sysctl = json!({"spec": {"securityContext": {"sysctls": [{"name": "net.ipv4.tcp_rmem"}]}}});
    assert!(violations_text(PodSecurityLevel::Baseline, 31, &sysctl).starts_with("forbidden sysctls"));
    assert_eq!(violations_text(PodSecurityLevel::Baseline, 32, &sysctl), "");
    let probe = json!({"spec": spec_with_container(json!({"livenessProbe": {"tcpSocket": {"host": "h"}}}))});
    assert_eq!(violations_text(PodSecurityLevel::Baseline, 33, &probe), "");
    assert_ne!(violations_text(PodSecurityLevel::Baseline, 34, &probe), "");
    assert_eq!(violations_text(PodSecurityLevel::Privileged, 34, &probe), "");
}

fn namespace(labels: &[(&str, &str)]) -> Value {
    let labels =
        labels.iter().map(|(key, value)| (format!("pod-security.kubernetes.io/{key}"), json!(value)));
    json!({"metadata": {"name": "n", "labels": labels.collect::<serde_json::Map<_, _>>()}})
}

#[test]
fn pod_security_policy_is_parsed_from_namespace_labels() {
    let none = BTreeMap::new();
    let policy = |labels: &[(&str, &str)]| {
        let (policy, errors) = NamespacePodSecurityPolicy::from_namespace(&none, &namespace(labels));
        let modes = [policy.enforce, policy.audit, policy.warn].map(|standard| standard.to_string());
        (modes.join(" "), errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; "))
    };
    let privileged = "privileged:latest";
    assert_eq!(policy(&[]), (format!("{privileged} {privileged} {privileged}"), String::new()));
    let enforced = policy(&[("enforce", "baseline"), ("enforce-version", "v1.30")]);
    assert_eq!(
        enforced.0,
        format!("baseline:v1.30 {privileged} baseline:v1.30"),
        "who is refused is warned, too"
    );
    let wrong = policy(&[("enforce", "strict"), ("warn-version", "1.2")]);
    assert!(wrong.0.starts_with("restricted:latest"), "{wrong:?}");
    assert_eq!(
        wrong.1,
        "metadata.labels[pod-security.kubernetes.io/enforce]: Invalid value: \"strict\": must be one of privileged, baseline, restricted; \
         metadata.labels[pod-security.kubernetes.io/warn-version]: Invalid value: \"1.2\": must be \"latest\" or \"v1.x\""
    );
}

#[test]
fn pod_security_stricter_enforce_level_warns_about_existing_pods() {
    let pods = ["b", "a", "c"].map(|name| json!({"metadata": {"name": name}, "spec": {"hostPID": true}}));
    let step = PodSecurity(PodSecurityConfig::default());
    assert_eq!(
        step.violating_pod_warnings(
            "n",
            standard(PodSecurityLevel::Baseline, standard::LATEST),
            kube_api_schema::Level::default(),
            pods.iter()
        ),
        [
            "existing pods in namespace \"n\" violate the new PodSecurity enforce level \"baseline:latest\"",
            "a (and 2 other pods): host namespaces",
        ]
    );
}

#[test]
fn pod_security_finds_pod_spec_in_every_workload_kind() {
    for (group, plural) in [
        ("", "replicationcontrollers"),
        ("", "podtemplates"),
        ("apps", "replicasets"),
        ("apps", "deployments"),
        ("apps", "statefulsets"),
        ("apps", "daemonsets"),
        ("batch", "jobs"),
        ("batch", "cronjobs"),
    ] {
        let pointer = template_pointer(group, plural).unwrap();
        let kind = Kinds::builtin().find(group, "v1", plural).unwrap();
        let mut object = json!({});
        let mut at = &mut object;
        for step in pointer.split('/').skip(1) {
            at[step] = json!({});
            at = &mut at[step];
        }
        at["spec"] = json!({"containers": [{"name": "a"}]});
        kind.default(&mut object);
        assert!(object.pointer(pointer).unwrap()["spec"]["dnsPolicy"].is_string(), "{plural}");
    }
}

#[test]
fn pod_security_relaxes_checks_for_user_namespaces_from_1_35() {
    use PodSecurityLevel::{Baseline, Restricted};
    let context = json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"}, "runAsUser": 0, "procMount": "Unmasked"});
    let all = ["procMount", "runAsNonRoot != true", "runAsUser=0"];
    for (level, version, host_users, expected) in [
        (Baseline, 35, false, &all[..0]),
        (Baseline, 35, true, &all[..1]),
        (Baseline, 34, false, &all[..1]),
        (Restricted, 35, false, &all[..1]),
        (Restricted, 35, true, &all[..]),
        (Restricted, 34, false, &all[..]),
    ] {
        let pod = json!({"spec": {"hostUsers": host_users, "containers": [{"name": "a", "securityContext": context}]}});
        let violations = standard(level, version).violations(&PodSecurityInput::new(&pod));
        let reasons: Vec<_> = violations.iter().map(|violation| violation.reason).collect();
        assert_eq!(reasons, expected, "{level:?} {version} {host_users}");
    }
}
