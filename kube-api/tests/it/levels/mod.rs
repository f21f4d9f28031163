//! The emulated Kubernetes minor version, as seen by clients.

mod authorization;
mod certificates;

use std::sync::Arc;

use kube_api::Level::{self, V1_35, V1_36, V1_37};
use kube_api::auth::AuthorizationMode::{Node, Rbac};
use kube_api::kinds::Kinds;
use kube_api::{ApiServer, BuildError, Builder, Config};
use kube_store::{MemoryStore, StoreExt};
use serde_json::{Value, json};

use crate::authorization::admin;
use crate::raw::TestResponse;

const PODS: &str = "/api/v1/namespaces/default/pods";
const ADMISSION: &str = "/apis/admissionregistration.k8s.io";

fn builder_over(store: &Arc<MemoryStore>) -> Builder {
    ApiServer::builder(store.clone())
}

async fn server(level: Level) -> ApiServer {
    builder_over(&Arc::default()).level(level).authorization([Node, Rbac]).build().await.unwrap()
}

fn object_with_spec(name: &str, spec: Value) -> Value {
    json!({"metadata": {"name": name}, "spec": spec})
}

#[track_caller]
fn assert_rejected(response: &TestResponse, code: u16, expected_message: &str) {
    let (found, _, message) = response.status();
    assert!(found == code && message.contains(expected_message), "{found} {message}");
}

fn warnings(response: &TestResponse) -> String {
    response.headers.get_all("warning").iter().map(|it| it.to_str().unwrap()).collect()
}

#[tokio::test]
async fn version_discovery_and_openapi_follow_emulated_version() {
    for &level in Level::ALL {
        let server = server(level).await;
        let admin = admin(&server);
        let version = admin.get("/version").await.ok();
        assert_eq!(version["gitVersion"], level.version());
        assert_eq!(version["emulationMinor"], level.minor().to_string());
        for (path, is_served) in [
            ("scheduling.k8s.io/v1alpha1/workloads", level == V1_35),
            ("admissionregistration.k8s.io/v1beta1/mutatingadmissionpolicies", true),
            ("admissionregistration.k8s.io/v1/mutatingadmissionpolicies", level >= V1_36),
            ("certificates.k8s.io/v1/clustertrustbundles", level >= V1_37),
            ("resource.k8s.io/v1/devicetaintrules", level >= V1_37),
            ("storagemigration.k8s.io/v1/storageversionmigrations", level >= V1_37),
        ] {
            assert_eq!(admin.get(&format!("/apis/{path}")).await.code == 200, is_served, "{level} {path}");
        }
        let document = admin.get("/openapi/v3/api/v1").await.ok();
        assert_eq!(document["info"]["version"], level.version());
        let spec = &document["components"]["schemas"]["io.k8s.api.core.v1.PodSpec"]["properties"];
        assert_eq!(spec["evictionResponders"]["description"].is_string(), level >= V1_37);
    }
}

#[tokio::test]
async fn emulated_version_persists_and_is_never_lowered() {
    let level = async |builder: Builder| builder.build().await.map(|server| server.level());
    assert_eq!(level(builder_over(&Arc::default())).await.unwrap(), Level::LATEST);
    let store = Arc::default();
    let config = Config { initial_level: V1_35, ..Config::default() };
    assert_eq!(level(builder_over(&store).config(config)).await.unwrap(), V1_35);
    assert_eq!(level(builder_over(&store)).await.unwrap(), V1_35);
    assert_eq!(level(builder_over(&store).level(V1_36)).await.unwrap(), V1_36);
    assert_eq!(level(builder_over(&store).level(V1_35)).await.unwrap(), V1_36);
    let server = builder_over(&store).kinds(Kinds::builtin().clone()).build().await.unwrap();
    assert!(server.kinds().iter().all(|kind| kind.level() == V1_36));
    assert!(server.kinds().find("certificates.k8s.io", "v1", "clustertrustbundles").is_none());
    assert_eq!(level(builder_over(&store)).await.unwrap(), V1_36);
    store.put("/registry/level/version", "1.99").await.unwrap();
    let newer = level(builder_over(&store)).await.unwrap_err();
    assert!(matches!(&newer, BuildError::IncompatibleData(text) if text.contains("the cluster is at 1.99")));
}

#[tokio::test]
async fn emulated_version_upgrade_serves_stored_objects_or_is_blocked() {
    let store = Arc::default();
    let old = builder_over(&store).level(V1_35).build().await.unwrap();
    let workloads = "/apis/scheduling.k8s.io/v1alpha1/namespaces/default/workloads";
    let groups = json!({"podGroups": [{"name": "g", "policy": {"basic": {}}}]});
    admin(&old).send("POST", workloads, object_with_spec("w", groups)).await.ok();
    let member =
        json!({"containers": [{"name": "c", "image": "i"}], "workloadRef": {"name": "w", "podGroup": "g"}});
    admin(&old).send("POST", PODS, object_with_spec("p", member)).await.ok();
    let bindings = |version| format!("{ADMISSION}/{version}/mutatingadmissionpolicybindings");
    admin(&old)
        .send("POST", &bindings("v1beta1"), object_with_spec("b", json!({"policyName": "p"})))
        .await
        .ok();
    let error = builder_over(&store).level(V1_37).build().await.unwrap_err().to_string();
    assert!(error.contains("1.37 has no scheduling.k8s.io/v1alpha1 workloads"), "{error}");

    admin(&old).send("DELETE", &format!("{workloads}/w"), Value::Null).await.ok();
    let new = builder_over(&store).level(V1_37).build().await.unwrap();
    let labels = json!({"metadata": {"labels": {"a": "b"}}});
    admin(&new).send("PATCH", &format!("{PODS}/p"), labels.clone()).await.ok();
    admin(&new).send("PATCH", &format!("{}/b", bindings("v1")), labels).await.ok();
    for version in ["v1", "v1beta1"] {
        let binding = admin(&new).get(&format!("{}/b", bindings(version))).await.ok();
        assert_eq!(binding["apiVersion"], format!("admissionregistration.k8s.io/{version}"));
        assert_eq!(binding["metadata"]["labels"]["a"], "b");
    }
}

#[tokio::test]
async fn field_newer_than_emulated_version_is_dropped_with_warning() {
    let volumes = json!([{"name": "v", "emptyDir": {"mode": 448}}]);
    let pod = object_with_spec("p", json!({"containers": [{"name": "c", "image": "i"}], "volumes": volumes}));
    for (level, warning) in [(V1_36, "unknown field"), (V1_37, "EmptyDirVolumeMode is not implemented")] {
        let response = admin(&server(level).await).send("POST", PODS, pod.clone()).await;
        assert_eq!(response.ok()["spec"]["volumes"][0]["emptyDir"], json!({}));
        assert!(warnings(&response).contains(warning), "{response:?}");
    }
}

#[tokio::test]
async fn built_in_kind_added_later_follows_emulated_version() {
    let server = server(V1_36).await;
    let newer_pods = Kinds::at(V1_37).find("", "v1", "pods").unwrap();
    server.add_kinds([kube_api::kinds::Kind::clone(newer_pods)]);

    let volumes = json!([{"name": "v", "emptyDir": {"mode": 448}}]);
    let pod = object_with_spec("p", json!({"containers": [{"name": "c", "image": "i"}], "volumes": volumes}));
    let response = admin(&server).send("POST", PODS, pod).await;
    assert!(warnings(&response).contains("unknown field"), "{response:?}");
}

#[tokio::test]
async fn storage_version_migration_is_validated_and_served_as_v1() {
    let server = server(V1_37).await;
    let admin = admin(&server);
    let all = "/apis/storagemigration.k8s.io/v1/storageversionmigrations";
    assert_rejected(
        &admin.send("POST", all, object_with_spec("m", json!({}))).await,
        422,
        "spec.resource.resource: Required",
    );
    admin.send("POST", all, object_with_spec("m", json!({"resource": {"resource": "secrets"}}))).await.ok();
    assert_eq!(admin.get(&format!("{all}/m")).await.ok()["apiVersion"], "storagemigration.k8s.io/v1");
    let other = json!({"spec": {"resource": {"resource": "pods"}}});
    assert_rejected(&admin.send("PATCH", &format!("{all}/m"), other).await, 422, "immutable");
}

#[tokio::test]
async fn device_taint_time_added_resets_when_effect_changes() {
    let server = server(V1_37).await;
    let admin = admin(&server);
    let all = "/apis/resource.k8s.io/v1/devicetaintrules";
    let then = "2020-01-01T00:00:00Z";
    let taint = json!({"taint": {"key": "a.b/c", "effect": "None", "timeAdded": then}});
    assert_rejected(
        &admin.send("POST", all, object_with_spec("r", json!({"taint": {"key": "k"}}))).await,
        422,
        "effect",
    );
    admin.send("POST", all, object_with_spec("r", taint)).await.ok();
    for (change, stays) in
        [(json!({"value": "v", "timeAdded": null}), true), (json!({"effect": "NoExecute"}), false)]
    {
        let rule = admin.send("PATCH", &format!("{all}/r"), json!({"spec": {"taint": change}})).await.ok();
        assert_eq!(rule["spec"]["taint"]["timeAdded"].as_str().unwrap() == then, stays);
    }
}

#[tokio::test]
async fn pod_resize_is_rejected_if_node_cannot_support_it() {
    let server = server(V1_36).await;
    let admin = admin(&server);
    let node = json!({"metadata": {"name": "n"}, "status": {"allocatable": {"cpu": "4"}}});
    admin.send("POST", "/api/v1/nodes", node).await.ok();
    let size = |cpu: &str| json!({"spec": {"resources": {"requests": {"cpu": cpu}}}});
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}], "resources": {"requests": {"cpu": "1"}}});
    admin.send("POST", PODS, object_with_spec("p", spec)).await.ok();
    let resize = format!("{PODS}/p/resize");
    assert_rejected(&admin.send("PATCH", &resize, size("2")).await, 403, "does not declare");
    let declared = json!({"status": {"declaredFeatures": ["InPlacePodLevelResourcesVerticalScaling"]}});
    admin.send("PATCH", "/api/v1/nodes/n/status", declared).await.ok();
    admin.send_until(200, "PATCH", &resize, size("2")).await;
    assert_rejected(
        &admin.send("PATCH", &resize, size("5")).await,
        403,
        "cpu, requested: 5000, allocatable: 4000",
    );
}

#[tokio::test]
async fn crd_int32_format_is_enforced_from_1_36() {
    let spec = json!({"type": "object", "properties": {"n": {"type": "integer", "format": "int32"}}});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    let crd = json!({"group": "a.b", "scope": "Cluster", "names": {"kind": "Num", "plural": "nums"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]});
    for (level, code) in [(V1_35, 201), (V1_36, 422)] {
        let server = server(level).await;
        let crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        admin(&server).send("POST", crds, object_with_spec("nums.a.b", crd.clone())).await.ok();
        admin(&server)
            .send_until(201, "POST", "/apis/a.b/v1/nums", object_with_spec("most", json!({"n": i32::MAX})))
            .await;
        let more = admin(&server)
            .send("POST", "/apis/a.b/v1/nums", object_with_spec("more", json!({"n": 1_i64 << 31})))
            .await;
        assert_eq!(more.code, code, "{more:?}");
    }
}
