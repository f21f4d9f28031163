//! Validation tests for kinds whose rules are mostly declarative tables.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube_api_schema::Level::V1_35;
use serde_json::{Value, json};

use super::{assert_first_errors, validation_errors};
use crate::kinds::Kinds;

#[test]
fn stateful_set_claim_templates_count_as_pod_volumes() {
    let set = |claims: Value| {
        let container =
            json!({"name": "a", "image": "x", "volumeMounts": [{"name": "data", "mountPath": "/d"}]});
        json!({"selector": {"matchLabels": {"a": "b"}}, "volumeClaimTemplates": claims,
            "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [container]}}})
    };
    let claim = |spec: Value| json!([{"metadata": {"name": "data"}, "spec": spec}]);
    let size = json!({"requests": {"storage": "1Gi"}});
    assert_first_errors(
        "apps",
        "statefulsets",
        &[
            (set(claim(json!({"accessModes": ["ReadWriteOnce"], "resources": size}))), ""),
            (set(json!([])), "spec.template.spec.containers[0].volumeMounts[0].name: Not found: \"data\""),
            (
                set(claim(json!({"resources": size}))),
                "spec.volumeClaimTemplates[0].spec.accessModes: Required value: at least 1 access mode is required",
            ),
        ],
    );
}

#[test]
fn ingress_and_network_policy_are_validated() {
    let rule = |path: Value| json!({"rules": [{"http": {"paths": [path]}}]});
    let service = json!({"service": {"name": "a", "port": {"number": 80}}});
    let path = "spec.rules[0].http.paths[0]";
    assert_first_errors(
        "networking.k8s.io",
        "ingresses",
        &[
            (rule(json!({"path": "/", "pathType": "Prefix", "backend": service})), ""),
            (json!({}), "spec: Invalid value: null: either `defaultBackend` or `rules` must be specified"),
            (
                rule(json!({"path": "a", "pathType": "Prefix", "backend": service})),
                &format!("{path}.path: Invalid value: \"a\": must be an absolute path"),
            ),
            (
                rule(json!({"path": "/a//b", "pathType": "Exact", "backend": service})),
                &format!("{path}.path: Invalid value: \"/a//b\": must not contain '//'"),
            ),
            (
                rule(json!({"path": "/", "backend": service})),
                &format!("{path}.pathType: Required value: pathType must be specified"),
            ),
            (
                rule(json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "a"}}})),
                &format!("{path}.backend: Required value: port name or number is required"),
            ),
            (
                json!({"rules": [{"host": "10.0.0.1"}]}),
                "spec.rules[0].host: Invalid value: \"10.0.0.1\": must be a DNS name, not an IP address",
            ),
        ],
    );
    let from = |peer: Value| json!({"podSelector": {}, "ingress": [{"from": [peer]}]});
    let peer = "spec.ingress[0].from[0]";
    assert_first_errors(
        "networking.k8s.io",
        "networkpolicies",
        &[
            (from(json!({"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16"]}})), ""),
            (
                from(json!({"ipBlock": {"cidr": "10.0.0.0/8", "except": ["11.0.0.0/16"]}})),
                &format!(
                    "{peer}.ipBlock.except[0]: Invalid value: \"11.0.0.0/16\": must be a strict subset of `cidr`"
                ),
            ),
            (
                from(json!({"ipBlock": {"cidr": "10.0.0.0/8"}, "podSelector": {}})),
                &format!("{peer}: Forbidden: may not specify both ipBlock and another peer"),
            ),
            (from(json!({})), &format!("{peer}: Required value: must specify a peer")),
        ],
    );
}

#[test]
fn hpa_pdb_and_daemon_set_strategy_are_validated() {
    let scaler = |more: Value| {
        let mut spec = json!({"maxReplicas": 3, "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"}});
        spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        spec
    };
    assert_first_errors(
        "autoscaling",
        "horizontalpodautoscalers",
        &[
            (scaler(json!({})), ""),
            (
                scaler(json!({"maxReplicas": 1, "minReplicas": 2})),
                "spec.maxReplicas: Invalid value: 1: must be greater than or equal to `minReplicas`",
            ),
            (
                scaler(json!({"scaleTargetRef": {"kind": "Deployment", "name": "a"}})),
                "spec.scaleTargetRef.apiVersion: Invalid value: \"\": apiVersion must specify API group",
            ),
        ],
    );
    assert_first_errors(
        "policy",
        "poddisruptionbudgets",
        &[
            (json!({"minAvailable": "50%", "selector": {}}), ""),
            (
                json!({"minAvailable": 2, "maxUnavailable": 3, "selector": {}}),
                "spec: Invalid value: {\"MinAvailable\":2,\"Selector\":{},\"MaxUnavailable\":3,\"UnhealthyPodEvictionPolicy\":null}: minAvailable and maxUnavailable cannot be both set",
            ),
            (
                json!({"minAvailable": "150%"}),
                "spec.minAvailable: Invalid value: \"150%\": must not be greater than 100%",
            ),
        ],
    );
    assert_first_errors(
        "apps",
        "daemonsets",
        &[(
            json!({"selector": {"matchLabels": {"a": "b"}}, "updateStrategy": {"type": "Odd"},
                "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "a", "image": "x"}]}}}),
            "spec.updateStrategy: Unsupported value: {\"Type\":\"Odd\",\"RollingUpdate\":null}: supported values: \"RollingUpdate\", \"OnDelete\"",
        )],
    );
}

#[test]
fn pv_and_pvc_are_validated() {
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    assert_first_errors(
        "",
        "persistentvolumeclaims",
        &[
            (claim.clone(), ""),
            (json!({"accessModes": ["ReadWriteOnce"]}), "spec.resources[storage]: Required value"),
            (json!({}), "spec.accessModes: Required value: at least 1 access mode is required"),
        ],
    );
    let volume = |source: Value| {
        let mut spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}});
        spec.as_object_mut().unwrap().extend(source.as_object().unwrap().clone());
        spec
    };
    assert_first_errors(
        "",
        "persistentvolumes",
        &[
            (volume(json!({"hostPath": {"path": "/a"}})), ""),
            (volume(json!({})), "spec: Required value: must specify a volume type"),
            (volume(json!({"nfs": {"path": "/a"}})), "spec.nfs.server: Required value"),
            (
                volume(json!({"hostPath": {"path": "/a"}, "nfs": {}})),
                "spec.nfs: Forbidden: may not specify more than 1 volume type",
            ),
            (
                volume(json!({"local": {"path": "/a"}})),
                "spec.nodeAffinity: Required value: Local volume requires node affinity",
            ),
        ],
    );
    let kind = Kinds::at(V1_35).find("", "v1", "persistentvolumeclaims").unwrap();
    let bound = |spec: &Value, phase: &str| json!({"spec": spec, "status": {"phase": phase}});
    let mut grown = claim.clone();
    grown["resources"]["requests"]["storage"] = "2Gi".into();
    let mut moved = claim.clone();
    moved["volumeName"] = "v".into();
    for (new, phase, is_valid) in [
        (&claim, "Pending", true),
        (&moved, "Pending", true),
        (&grown, "Pending", false),
        (&grown, "Bound", true),
    ] {
        let errors = kind.rules.validate_update(&bound(new, phase), &bound(&claim, phase));
        assert_eq!(errors.is_empty(), is_valid, "{new} {phase} {errors:?}");
    }
    // A PVC that was stored with `dataSource` but without `dataSourceRef`.
    let mut old = bound(&claim, "Pending");
    old["spec"]["dataSource"] = json!({"kind": "PersistentVolumeClaim", "name": "a"});
    let mut new = old.clone();
    new["spec"]["volumeName"] = "v".into();
    kind.rules.prepare_update(&mut new, &old);
    let errors = kind.rules.validate_update(&new, &old);
    assert!(errors.is_empty(), "{errors:?}");
}

#[test]
fn storage_class_rbac_secret_priority_class_and_csr_are_validated() {
    for (group, plural, object, expected) in [
        ("storage.k8s.io", "storageclasses", json!({}), "provisioner: Required value"),
        (
            "rbac.authorization.k8s.io",
            "roles",
            json!({"rules": [{"apiGroups": [""], "resources": ["pods"]}]}),
            "rules[0].verbs: Required value: verbs must contain at least one value",
        ),
        (
            "rbac.authorization.k8s.io",
            "rolebindings",
            json!({"roleRef": {"kind": "Odd", "name": "a"}}),
            "roleRef.kind: Unsupported value: \"Odd\": supported values: \"Role\", \"ClusterRole\"",
        ),
        (
            "rbac.authorization.k8s.io",
            "clusterrolebindings",
            json!({"roleRef": {"kind": "ClusterRole", "name": "a"}, "subjects": [{"kind": "ServiceAccount", "name": "a"}]}),
            "subjects[0].namespace: Required value",
        ),
        (
            "",
            "secrets",
            json!({"type": "kubernetes.io/dockerconfigjson", "data": {".dockerconfigjson": "bmljZQ=="}}),
            "data[.dockerconfigjson]: Invalid value: \"<secret contents redacted>\": invalid character 'i' in literal null (expecting 'u')",
        ),
        (
            "",
            "secrets",
            json!({"type": "kubernetes.io/dockerconfigjson", "data": {".dockerconfigjson": "dHJ1"}}),
            "data[.dockerconfigjson]: Invalid value: \"<secret contents redacted>\": invalid character ' ' in literal true (expecting 'e')",
        ),
        (
            "",
            "secrets",
            json!({"type": "kubernetes.io/dockerconfigjson", "data": {".dockerconfigjson": "dHJ1ZQ=="}}),
            "data[.dockerconfigjson]: Invalid value: \"<secret contents redacted>\": json: cannot unmarshal bool into Go value of type map[string]interface {}",
        ),
        (
            "scheduling.k8s.io",
            "priorityclasses",
            json!({"metadata": {"name": "system-mine"}, "value": 1}),
            "metadata.name: Forbidden: priority class names with 'system-' prefix are reserved for system use only. error: system-mine is not a known system priority class",
        ),
        (
            "certificates.k8s.io",
            "certificatesigningrequests",
            json!({"spec": {"request": "bm8=", "signerName": "a.b/c", "usages": ["client auth"]}}),
            "spec.request: Invalid value: \"bm8=\": PEM block type must be CERTIFICATE REQUEST",
        ),
    ] {
        assert_eq!(validation_errors(group, plural, object), [expected]);
    }
}

#[test]
fn stateful_set_ignores_invalid_template_hostname() {
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"hostname": "a.b", "containers": [{"name": "a", "image": "x"}]}});
    let spec = json!({"selector": {"matchLabels": {"a": "b"}}, "template": template});
    assert_first_errors("apps", "statefulsets", &[(spec.clone(), "")]);
    assert_first_errors(
        "apps",
        "deployments",
        &[(spec, "spec.template.spec.hostname: Invalid value: \"a.b\"")],
    );
}

#[test]
fn ingress_class_annotation_must_match_only_on_create() {
    let ingress = |version: &str| {
        json!({
            "metadata": {"resourceVersion": version, "annotations": {"kubernetes.io/ingress.class": "a"}},
            "spec": {"ingressClassName": "b", "defaultBackend": {"service": {"name": "s", "port": {"number": 80}}}},
        })
    };
    let count = |version: &str| validation_errors("networking.k8s.io", "ingresses", ingress(version)).len();
    assert_eq!((count(""), count("1")), (1, 0));
}

#[test]
fn secret_size_is_limited_to_1_mib() {
    let secret = |size: usize| json!({"data": {"a": STANDARD.encode(vec![0_u8; size])}});
    let count = |size: usize| validation_errors("", "secrets", secret(size)).len();
    assert_eq!((count(1 << 20), count((1 << 20) + 1)), (0, 1));
}
