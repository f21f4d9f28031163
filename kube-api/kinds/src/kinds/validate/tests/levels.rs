//! Tests for validation that differs between Kubernetes versions.

use kube_api_schema::Level::{self, V1_35, V1_36, V1_37};
use kube_api_schema::patch::merge_patch;
use serde_json::{Value, json};

use crate::kinds::{Kind, Kinds, ResourceOrSubresource};

pub(super) fn kind(level: Level, plural: &str) -> &'static Kind {
    Kinds::at(level).iter().find(|kind| kind.plural == plural).unwrap()
}

pub(super) fn new_object(kind: &Kind, name: &str, spec: &Value) -> Value {
    let namespace = if kind.is_namespaced() { "n" } else { "" };
    let mut object = json!({"metadata": {"name": name, "namespace": namespace}, "spec": spec});
    kind.default(&mut object);
    kind.prepare_create(&mut object);
    object
}

#[track_caller]
pub(super) fn assert_errors(level: Level, found: &[kube_api_schema::field::FieldError], expected: &str) {
    let found = Vec::from_iter(found.iter().map(ToString::to_string)).join("; ");
    assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{level}: {found}");
}

/// Asserts the error on create: `before` in Kubernetes versions older than `since`, and `after` from `since` on.
#[track_caller]
pub(super) fn check(plural: &str, name: &str, spec: &Value, since: Level, [before, after]: [&str; 2]) {
    for &level in Level::ALL {
        let kind = kind(level, plural);
        assert_errors(
            level,
            &kind.validate(&new_object(kind, name, spec)),
            if level < since { before } else { after },
        );
    }
}

/// Applies a merge patch to a stored object or its subresource, and asserts the error: `before` in 1.35 and
/// `after` in 1.36.
#[track_caller]
pub(super) fn check_update(
    (plural, part): (&str, ResourceOrSubresource),
    stored: &Value,
    patch: &Value,
    [before, after]: [&str; 2],
) {
    for (level, expected) in [(V1_35, before), (V1_36, after)] {
        let kind = kind(level, plural);
        let mut old = new_object(kind, "a", &stored["spec"]);
        merge_patch(&mut old, &json!({"metadata": {"resourceVersion": "1"}, "status": stored["status"]}));
        let mut new = old.clone();
        merge_patch(&mut new, patch);
        kind.default(&mut new);
        part.prepare(kind, &mut new, &old);
        assert_errors(level, &part.validate(kind, &new, &old, &|_| {}), expected);
    }
}

pub(super) fn pod(overrides: Value) -> Value {
    let mut spec = json!({"containers": [{"name": "c", "image": "i"}]});
    merge_patch(&mut spec, &overrides);
    spec
}

#[test]
fn ambiguous_ips_and_cidrs_are_rejected_from_1_36() {
    for (cidr, expected_error) in [
        ("10.1.2.3/8", "must not have bits set beyond"),
        ("010.0.0.0/8", "must not have leading 0s"),
        ("10.0.0.0/08", "must not have leading 0s"),
        ("::ffff:10.0.0.0/104", "IPv4-mapped"),
        ("fd00::/64", ""),
    ] {
        let policy = json!({"podSelector": {}, "egress": [{"to": [{"ipBlock": {"cidr": cidr}}]}]});
        check("networkpolicies", "a", &policy, V1_36, ["", expected_error]);
    }
    for (ip, expected_error) in
        [("010.0.0.1", "leading 0s"), ("::ffff:10.0.0.1", "IPv4-mapped"), ("10.0.0.1", "")]
    {
        let spec = pod(json!({"hostAliases": [{"ip": ip}]}));
        check("pods", "a", &spec, V1_36, ["", expected_error]);
        check(
            "services",
            "a",
            &json!({"ports": [{"port": 1}], "externalIPs": [ip]}),
            V1_36,
            ["", expected_error],
        );
        let labels = json!({"metadata": {"labels": {"a": "b"}}});
        check_update(
            ("pods", ResourceOrSubresource::MainResource),
            &json!({"spec": spec}),
            &labels,
            ["", ""],
        );
    }
}

#[test]
fn service_name_may_start_with_digit_from_1_36() {
    check("services", "1a", &json!({"ports": [{"port": 1}]}), V1_36, ["DNS-1035", ""]);
    let backend = json!({"defaultBackend": {"service": {"name": "1a", "port": {"number": 1}}}});
    check("ingresses", "a", &backend, V1_36, ["DNS-1035", ""]);
}

#[test]
fn restart_all_containers_action_is_allowed_from_1_36() {
    let with = |policy: &str, action: &str| {
        let rules = json!([{"action": action, "exitCodes": {"operator": "In", "values": [1]}}]);
        pod(
            json!({"initContainers": [{"name": "i", "image": "i", "restartPolicy": policy, "restartPolicyRules": rules}]}),
        )
    };
    check("pods", "a", &with("Never", "RestartAllContainers"), V1_36, ["Unsupported value", ""]);
    check("pods", "a", &with("Always", "RestartAllContainers"), V1_36, ["Forbidden", ""]);
    check("pods", "a", &with("Always", "Restart"), V1_36, ["Forbidden", "Unsupported value"]);
}

#[test]
fn hpa_allows_zero_min_replicas_from_1_37() {
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"});
    let mut spec = json!({"scaleTargetRef": target, "minReplicas": 0, "maxReplicas": 2});
    check("horizontalpodautoscalers", "a", &spec, V1_37, ["minReplicas", "Object or External"]);
    let external = json!({"metric": {"name": "m"}, "target": {"type": "Value", "value": "1"}});
    spec["metrics"] = json!([{"type": "External", "external": external}]);
    check("horizontalpodautoscalers", "a", &spec, V1_37, ["minReplicas", ""]);
}

#[test]
fn suspended_job_resources_are_mutable_from_1_36() {
    let template =
        json!({"metadata": {"labels": {"a": "b"}}, "spec": pod(json!({"restartPolicy": "Never"}))});
    let spec = json!({"suspend": true, "manualSelector": true, "selector": {"matchLabels": {"a": "b"}}, "template": template});
    let containers = json!([{"name": "c", "image": "i", "resources": {"requests": {"cpu": "1"}}}]);
    let patch = json!({"spec": {"template": {"spec": {"containers": containers}}}});
    for (status, after) in [(json!({}), ""), (json!({"active": 1}), "immutable")] {
        check_update(
            ("jobs", ResourceOrSubresource::MainResource),
            &json!({"spec": spec, "status": status}),
            &patch,
            ["immutable", after],
        );
    }
}

#[test]
fn init_container_and_pod_level_resize_are_allowed_from_1_36() {
    let size = |cpu: &str| json!({"requests": {"cpu": cpu}});
    let init = |cpu| json!({"spec": pod(json!({"initContainers": [{"name": "i", "image": "i", "resources": size(cpu)}]}))});
    check_update(("pods", ResourceOrSubresource::Resize), &init("1"), &init("2"), ["immutable", ""]);
    let whole = |cpu| json!({"spec": pod(json!({"resources": size(cpu)}))});
    check_update(
        ("pods", ResourceOrSubresource::Resize),
        &whole("1"),
        &whole("2"),
        ["cannot be resized", ""],
    );
    let removed = json!({"spec": {"resources": {"requests": {"cpu": null, "memory": "1Mi"}}}});
    check_update(
        ("pods", ResourceOrSubresource::Resize),
        &whole("1"),
        &removed,
        ["cannot be resized", "cannot be removed"],
    );
}

#[test]
fn projected_trust_bundle_and_pod_certificate_are_validated() {
    let certificate = json!({"signerName": "a.b/c", "keyType": "ED25519", "credentialBundlePath": "x"});
    let bundle = |source: Value| json!({"clusterTrustBundle": source});
    for (source, expected_error) in [
        (bundle(json!({"name": "a.b:c:d", "path": "y"})), ""),
        (bundle(json!({"signerName": "a.b/c", "labelSelector": {}, "path": "y"})), ""),
        (bundle(json!({"name": "a", "path": "x"})), "conflicting duplicate paths"),
        (bundle(json!({"name": "a", "path": "../y"})), "must not contain '..'"),
        (bundle(json!({"path": "y"})), "either name or signerName"),
        (json!({"podCertificate": {"signerName": "a.b/c", "keyType": "RSA1024", "keyPath": "y"}}), "keyType"),
        (json!({"podCertificate": {"signerName": "a.b/c", "keyType": "ED25519"}}), "at least one of"),
    ] {
        let volume =
            json!({"name": "v", "projected": {"sources": [{"podCertificate": certificate}, source]}});
        check("pods", "a", &pod(json!({"volumes": [volume]})), V1_35, [expected_error; 2]);
    }
}
