use serde_json::{Value, json};

use super::*;
use crate::kinds::Kinds;

#[test]
fn human_duration_matches_kubectl() {
    let cases = [
        (-5, "<invalid>"),
        (-1, "0s"),
        (0, "0s"),
        (119, "119s"),
        (120, "2m"),
        (125, "2m5s"),
        (600, "10m"),
        (10_799, "179m"),
        (10_800, "3h"),
        (10_860, "3h1m"),
        (28_800, "8h"),
        (172_799, "47h"),
        (172_800, "2d"),
        (176_400, "2d1h"),
        (691_200, "8d"),
        (63_071_999, "729d"),
        (63_072_000, "2y"),
        (63_158_400, "2y1d"),
        (252_288_000, "8y"),
    ];
    for (seconds, text) in cases {
        assert_eq!(human_duration(seconds), text, "{seconds}");
    }
}

fn cells(group: &str, kind: &str, object: &Value) -> Vec<String> {
    let now = "2024-01-01T01:00:00Z".parse().unwrap();
    let plain = |v: &Value| v.as_str().map_or_else(|| v.to_string(), str::to_owned);
    Printer::builtin(group, kind).cells(object, now).iter().map(plain).collect()
}

#[test]
fn architecture_and_default_ingress_class_show_from_1_36() {
    use kube_api_schema::Level;
    let node = json!({"status": {"nodeInfo": {"kernelVersion": "6.1", "architecture": "arm64"}}});
    let annotations = json!({"ingressclass.kubernetes.io/is-default-class": "true"});
    let class = json!({"metadata": {"name": "web", "annotations": annotations}});
    for (level, kernel, name) in
        [(Level::V1_35, "6.1", "web"), (Level::V1_36, "6.1 (arm64)", "web (default)")]
    {
        let cells =
            |group, kind, object| Printer::at(level, group, kind).cells(object, jiff::Timestamp::UNIX_EPOCH);
        assert_eq!(cells("", "Node", &node)[8], kernel);
        assert_eq!(cells("networking.k8s.io", "IngressClass", &class)[0], name);
    }
}

#[test]
fn pod_status_columns_match_kubectl() {
    let ran = json!({"name": "a", "ready": true, "restartCount": 3, "state": {"running": {}},
        "lastState": {"terminated": {"finishedAt": "2024-01-01T00:55:00Z"}}});
    let base = |status: Value| {
        json!({"metadata": {"name": "p", "creationTimestamp": "2024-01-01T00:00:00Z"},
            "spec": {"containers": [{"name": "a"}], "initContainers": [{"name": "i"}]}, "status": status})
    };
    let waiting = |reason: &str| json!({"name": "a", "state": {"waiting": {"reason": reason}}});
    let ended = |name: &str, code: i64, reason: &str| json!({"name": name, "state": {"terminated": {"exitCode": code, "reason": reason}}});
    let cases = [
        (json!({"phase": "Pending"}), ["0/1", "Pending", "0"]),
        (json!({"phase": "Running", "containerStatuses": [ran]}), ["1/1", "Running", "3 (5m ago)"]),
        (
            json!({"phase": "Running", "containerStatuses": [waiting("CrashLoopBackOff")]}),
            ["0/1", "CrashLoopBackOff", "0"],
        ),
        (
            json!({"phase": "Succeeded", "containerStatuses": [ended("a", 0, "Completed")]}),
            ["0/1", "Completed", "0"],
        ),
        (json!({"phase": "Failed", "containerStatuses": [ended("a", 2, "")]}), ["0/1", "ExitCode:2", "0"]),
        (
            json!({"phase": "Pending", "initContainerStatuses": [{"name": "i", "state": {}}]}),
            ["0/1", "Init:0/1", "0"],
        ),
        (
            json!({"phase": "Pending", "initContainerStatuses": [ended("i", 1, "Error")]}),
            ["0/1", "Init:Error", "0"],
        ),
        (json!({"phase": "Failed", "reason": "Evicted"}), ["0/1", "Evicted", "0"]),
    ];
    for (status, expected) in cases {
        assert_eq!(cells("", "Pod", &base(status.clone()))[1..4], expected, "{status}");
    }
    let mut terminating = base(json!({"phase": "Running"}));
    terminating["metadata"]["deletionTimestamp"] = "2024-01-01T00:59:00Z".into();
    assert_eq!(cells("", "Pod", &terminating)[2], "Terminating");
}

#[test]
fn service_deployment_node_and_endpoints_columns_match_upstream() {
    let meta = json!({"name": "x", "creationTimestamp": "2024-01-01T00:58:00Z"});
    let service = json!({"metadata": meta, "spec": {"type": "NodePort", "clusterIP": "10.0.0.1",
        "ports": [{"port": 80, "nodePort": 30080, "protocol": "TCP"}], "selector": {"app": "web"}}});
    assert_eq!(
        cells("", "Service", &service),
        ["x", "NodePort", "10.0.0.1", "<none>", "80:30080/TCP", "2m", "app=web"]
    );
    let deployment = json!({"metadata": meta, "spec": {"replicas": 3, "selector": {"matchLabels": {"a": "b"}},
        "template": {"spec": {"containers": [{"name": "c", "image": "i"}]}}}, "status": {"readyReplicas": 2}});
    assert_eq!(cells("apps", "Deployment", &deployment), ["x", "2/3", "0", "0", "2m", "c", "i", "a=b"]);
    let node = json!({"metadata": {"name": "n"}, "spec": {"unschedulable": true},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    assert_eq!(cells("", "Node", &node)[..4], ["n", "Ready,SchedulingDisabled", "<none>", "<unknown>"]);
    let addresses: Vec<Value> = (1..=5).map(|i| json!({"ip": format!("10.0.0.{i}")})).collect();
    let endpoints = json!({"metadata": meta, "subsets": [{"addresses": addresses, "ports": [{"port": 80}]}]});
    assert_eq!(cells("", "Endpoints", &endpoints)[1], "10.0.0.1:80,10.0.0.2:80,10.0.0.3:80 + 2 more...");
}

#[test]
fn table_includes_metadata_and_column_definitions() {
    let kind = Kinds::builtin().find("", "v1", "configmaps").unwrap();
    let object = json!({"metadata": {"name": "x"}, "data": {"a": "b"}});
    let now = jiff::Timestamp::UNIX_EPOCH;
    let value = table(kind, [&object], json!({"resourceVersion": "7"}), IncludeObject::Metadata, now, true);
    assert_eq!(value["rows"][0]["cells"], json!(["x", 1, "<unknown>"]));
    assert_eq!(value["rows"][0]["object"]["kind"], "PartialObjectMetadata");
    assert_eq!(value["columnDefinitions"][0]["format"], "name");
    assert_eq!(value["metadata"]["resourceVersion"], "7");
    for kind in Kinds::builtin().iter() {
        assert_eq!(kind.printer.columns().len(), kind.printer.cells(&json!({}), now).len(), "{}", kind.kind);
    }
}

#[test]
fn api_server_extension_kinds_have_printer_columns() {
    let named = |name: &str, spec: Value| json!({"metadata": {"name": name, "creationTimestamp": "2024-01-01T00:00:00Z"}, "spec": spec});
    let service = named("v1.a.b", json!({"service": {"name": "s", "namespace": "n"}}));
    assert_eq!(cells("apiregistration.k8s.io", "APIService", &service), ["v1.a.b", "n/s", "Unknown", "60m"]);
    let address =
        named("10.0.0.1", json!({"parentRef": {"resource": "services", "namespace": "n", "name": "s"}}));
    assert_eq!(cells("networking.k8s.io", "IPAddress", &address), ["10.0.0.1", "services/n/s"]);
    let binding = named("b", json!({"policyName": "p", "paramRef": {"name": "x"}}));
    let expected = ["b", "p", "*/x", "60m"];
    assert_eq!(cells("admissionregistration.k8s.io", "ValidatingAdmissionPolicyBinding", &binding), expected);
    let level = named("l", json!({"type": "Limited", "limited": {"nominalConcurrencyShares": 30}}));
    let expected = ["l", "Limited", "30", "<none>", "<none>", "<none>", "60m"];
    assert_eq!(cells("flowcontrol.apiserver.k8s.io", "PriorityLevelConfiguration", &level), expected);
    let mut claim = named("c", json!({}));
    assert_eq!(cells("resource.k8s.io", "ResourceClaim", &claim)[1], "pending");
    claim["status"] = json!({"allocation": {}, "reservedFor": [{}]});
    assert_eq!(cells("resource.k8s.io", "ResourceClaim", &claim)[1], "allocated,reserved");
    let healthy = json!({"type": "Healthy", "status": "True", "message": "ok"});
    let component = json!({"metadata": {"name": "etcd-0"}, "conditions": [healthy]});
    assert_eq!(cells("", "ComponentStatus", &component), ["etcd-0", "Healthy", "ok", ""]);
}
