use kube_api_schema::Level::V1_35;
use serde_json::{Value, json};

use crate::kinds::Kinds;

#[track_caller]
fn assert_warnings(group: &str, plural: &str, mut object: Value, expected: &[&str]) {
    let kind = Kinds::at(V1_35).find(group, "v1", plural).unwrap();
    kind.default(&mut object);
    kind.prepare_create(&mut object);
    assert_eq!(kind.warnings(&object, None), expected);
}

fn pod(spec: Value) -> Value {
    let mut pod = json!({"metadata": {"name": "a"}, "spec": {"containers": [{"name": "a", "image": "x"}]}});
    pod["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    pod
}

#[test]
fn pod_warnings_are_returned_only_on_create() {
    let env = json!([{"name": "A", "value": "1"}, {"name": "B"}, {"name": "A", "value": "$(A)2"}, {"name": "A", "value": "3"}]);
    let ports = json!([{"containerPort": 80, "name": "p"}, {"containerPort": 80}]);
    let container = json!({"name": "a", "image": "x", "env": env, "ports": ports, "resources": {"requests": {"memory": "500m"}}});
    let mut object =
        pod(json!({"nodeSelector": {"beta.kubernetes.io/os": "linux"}, "containers": [container]}));
    object["metadata"]["annotations"] =
        json!({"container.apparmor.security.beta.kubernetes.io/a": "unconfined"});
    assert_warnings(
        "",
        "pods",
        object.clone(),
        &[
            "spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use \"kubernetes.io/os\" instead",
            "metadata.annotations[container.apparmor.security.beta.kubernetes.io/a]: deprecated since v1.30; use the \"appArmorProfile\" field instead",
            "spec.containers[0].resources.requests[memory]: fractional byte value \"500m\" is invalid, must be an integer",
            "spec.containers[0].env[3]: hides previous definition of \"A\", which may be dropped when using apply",
            "spec.containers[0].ports[1]: duplicate port definition with spec.containers[0].ports[0]",
        ],
    );
    object["metadata"]["resourceVersion"] = "1".into();
    assert_warnings("", "pods", object, &[]);
}

#[test]
fn template_warnings_are_returned_only_for_unobserved_generation() {
    let template = pod(json!({"volumes": [{"name": "v", "rbd": {}}]}));
    let set = |status: Value| json!({"metadata": {"name": "a.b", "resourceVersion": "1", "generation": 2}, "spec": {"template": template}, "status": status});
    let kind = Kinds::at(V1_35).find("apps", "v1", "deployments").unwrap();
    let warned = |seen: i64| kind.warnings(&set(json!({"observedGeneration": seen})), None).len();
    assert_eq!((warned(1), warned(2)), (2, 0), "its name, and the volume");
}

#[test]
fn ingress_pvc_and_service_return_warnings() {
    let annotated = |key: &str| json!({"metadata": {"annotations": {key: "x"}}, "spec": {}});
    assert_warnings(
        "networking.k8s.io",
        "ingresses",
        annotated("kubernetes.io/ingress.class"),
        &[
            "annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' instead",
        ],
    );
    assert_warnings(
        "",
        "persistentvolumeclaims",
        annotated("volume.beta.kubernetes.io/storage-class"),
        &[
            "metadata.annotations[volume.beta.kubernetes.io/storage-class]: deprecated since v1.8; use \"storageClassName\" attribute instead",
        ],
    );
    assert_warnings(
        "",
        "services",
        json!({"spec": {"externalIPs": ["010.0.0.1", "fd00:0::1"], "externalName": "a"}}),
        &[
            "spec.externalName is ignored when spec.type is not \"ExternalName\"",
            "spec.externalIPs[0]: non-standard IP address \"010.0.0.1\" will be considered invalid in a future Kubernetes release: use \"10.0.0.1\"",
            "spec.externalIPs[1]: IPv6 address \"fd00:0::1\" should be in RFC 5952 canonical format (\"fd00::1\")",
        ],
    );
}

#[test]
fn warnings_total_size_is_capped() {
    let ports: Vec<_> = (0..20_000).map(|_| json!({"containerPort": 80})).collect();
    let mut pod = pod(json!({"containers": [{"name": "a", "image": "x", "ports": ports}]}));
    let kind = Kinds::at(V1_35).find("", "v1", "pods").unwrap();
    kind.default(&mut pod);
    let size: usize = kind.warnings(&pod, None).iter().map(String::len).sum();
    assert!((1..4096).contains(&size), "{size}");
}
