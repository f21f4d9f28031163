//! The levels, as clients see them.

mod certificates;
mod rights;

use std::sync::Arc;

use kube_api::Level::{self, V1_35, V1_36, V1_37};
use kube_api::auth::AuthorizationMode::{Node, Rbac};
use kube_api::kinds::Kinds;
use kube_api::{ApiServer, Builder};
use kube_store::{MemoryStore, StoreExt};
use serde_json::{Value, json};

use crate::raw::Answer;
use crate::rights::admin;

const PODS: &str = "/api/v1/namespaces/default/pods";
const ADMISSION: &str = "/apis/admissionregistration.k8s.io";

fn over(store: &Arc<MemoryStore>) -> Builder {
    ApiServer::builder(store.clone())
}

async fn server(level: Level) -> ApiServer {
    over(&Arc::default()).level(level).authorization([Node, Rbac]).build().await.unwrap()
}

fn named(name: &str, spec: Value) -> Value {
    json!({"metadata": {"name": name}, "spec": spec})
}

#[track_caller]
fn refused(answer: &Answer, code: u16, why: &str) {
    let (found, _, message) = answer.status();
    assert!(found == code && message.contains(why), "{found} {message}");
}

fn warnings(answer: &Answer) -> String {
    answer.headers.get_all("warning").iter().map(|it| it.to_str().unwrap()).collect()
}

#[tokio::test]
async fn version_discovery_and_openapi_follow_the_level() {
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
async fn a_cluster_keeps_its_level_until_it_is_raised() {
    let level = async |builder: Builder| builder.build().await.map(|server| server.level());
    assert_eq!(level(over(&Arc::default()).initial_level(V1_37)).await.unwrap(), V1_37);
    let store = Arc::default();
    assert_eq!(level(over(&store)).await.unwrap(), V1_35);
    assert_eq!(level(over(&store).initial_level(V1_37)).await.unwrap(), V1_35);
    assert_eq!(level(over(&store).level(V1_36)).await.unwrap(), V1_36);
    assert_eq!(level(over(&store).level(V1_35)).await.unwrap(), V1_36);
    let stale = level(over(&store).level(V1_37).kinds(Kinds::builtin().clone())).await.unwrap_err();
    assert!(stale.to_string().contains("the kinds are those of 1.35"), "{stale}");
    assert_eq!(level(over(&store)).await.unwrap(), V1_36);
    store.put("/registry/level/version", "1.99").await.unwrap();
    assert!(level(over(&store)).await.unwrap_err().to_string().contains("the cluster is at 1.99"));
}

#[tokio::test]
async fn what_was_stored_is_served_after_a_raise_or_prevents_it() {
    let store = Arc::default();
    let old = over(&store).build().await.unwrap();
    let workloads = "/apis/scheduling.k8s.io/v1alpha1/namespaces/default/workloads";
    let groups = json!({"podGroups": [{"name": "g", "policy": {"basic": {}}}]});
    admin(&old).send("POST", workloads, named("w", groups)).await.ok();
    let member =
        json!({"containers": [{"name": "c", "image": "i"}], "workloadRef": {"name": "w", "podGroup": "g"}});
    admin(&old).send("POST", PODS, named("p", member)).await.ok();
    let bindings = |version| format!("{ADMISSION}/{version}/mutatingadmissionpolicybindings");
    admin(&old).send("POST", &bindings("v1beta1"), named("b", json!({"policyName": "p"}))).await.ok();
    let refusal = over(&store).level(V1_37).build().await.unwrap_err().to_string();
    assert!(refusal.contains("1.37 has no scheduling.k8s.io/v1alpha1 workloads"), "{refusal}");

    admin(&old).send("DELETE", &format!("{workloads}/w"), Value::Null).await.ok();
    let new = over(&store).level(V1_37).build().await.unwrap();
    let labels = json!({"metadata": {"labels": {"a": "b"}}});
    admin(&new).send("PATCH", &format!("{PODS}/p"), labels.clone()).await.ok();
    admin(&new).send("PATCH", &format!("{}/b", bindings("v1")), labels).await.ok();
    for version in ["v1", "v1beta1"] {
        let binding = admin(&new).get(&bindings(version)).await.ok()["items"][0].take();
        assert_eq!(binding["apiVersion"], format!("admissionregistration.k8s.io/{version}"));
        assert_eq!(binding["metadata"]["labels"]["a"], "b");
    }
}

#[tokio::test]
async fn a_field_is_unknown_below_its_level_and_named_while_nothing_honours_it() {
    let volumes = json!([{"name": "v", "emptyDir": {"mode": 448}}]);
    let pod = named("p", json!({"containers": [{"name": "c", "image": "i"}], "volumes": volumes}));
    for (level, warning) in [(V1_36, "unknown field"), (V1_37, "EmptyDirVolumeMode is not implemented")] {
        let answer = admin(&server(level).await).send("POST", PODS, pod.clone()).await;
        assert_eq!(answer.ok()["spec"]["volumes"][0]["emptyDir"], json!({}));
        assert!(warnings(&answer).contains(warning), "{answer:?}");
    }
}

#[tokio::test]
async fn a_migration_is_read_in_the_version_that_was_written() {
    let server = server(V1_37).await;
    let (admin, all) = (admin(&server), "/apis/storagemigration.k8s.io/v1/storageversionmigrations");
    refused(&admin.send("POST", all, named("m", json!({}))).await, 422, "spec.resource.resource: Required");
    admin.send("POST", all, named("m", json!({"resource": {"resource": "secrets"}}))).await.ok();
    assert_eq!(admin.get(all).await.ok()["items"][0]["apiVersion"], "storagemigration.k8s.io/v1");
    let other = json!({"spec": {"resource": {"resource": "pods"}}});
    refused(&admin.send("PATCH", &format!("{all}/m"), other).await, 422, "immutable");
}

#[tokio::test]
async fn a_taint_is_as_old_as_its_effect() {
    let server = server(V1_37).await;
    let (admin, all) = (admin(&server), "/apis/resource.k8s.io/v1/devicetaintrules");
    let then = "2020-01-01T00:00:00Z";
    let taint = json!({"taint": {"key": "a.b/c", "effect": "None", "timeAdded": then}});
    refused(&admin.send("POST", all, named("r", json!({"taint": {"key": "k"}}))).await, 422, "effect");
    admin.send("POST", all, named("r", taint)).await.ok();
    for (change, stays) in
        [(json!({"value": "v", "timeAdded": null}), true), (json!({"effect": "NoExecute"}), false)]
    {
        let rule = admin.send("PATCH", &format!("{all}/r"), json!({"spec": {"taint": change}})).await.ok();
        assert_eq!(rule["spec"]["taint"]["timeAdded"].as_str().unwrap() == then, stays);
    }
}

#[tokio::test]
async fn a_resize_that_the_node_cannot_do_is_refused() {
    let server = server(V1_36).await;
    let admin = admin(&server);
    let node = json!({"metadata": {"name": "n"}, "status": {"allocatable": {"cpu": "4"}}});
    admin.send("POST", "/api/v1/nodes", node).await.ok();
    let size = |cpu: &str| json!({"spec": {"resources": {"requests": {"cpu": cpu}}}});
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}], "resources": {"requests": {"cpu": "1"}}});
    admin.send("POST", PODS, named("p", spec)).await.ok();
    let resize = format!("{PODS}/p/resize");
    refused(&admin.send("PATCH", &resize, size("2")).await, 403, "does not declare");
    let declared = json!({"status": {"declaredFeatures": ["InPlacePodLevelResourcesVerticalScaling"]}});
    admin.send("PATCH", "/api/v1/nodes/n/status", declared).await.ok();
    admin.until(200, "PATCH", &resize, size("2")).await;
    refused(&admin.send("PATCH", &resize, size("5")).await, 403, "cpu, requested: 5000, allocatable: 4000");
}

#[tokio::test]
async fn the_format_of_a_custom_number_bounds_it_from_1_36() {
    let spec = json!({"type": "object", "properties": {"n": {"type": "integer", "format": "int32"}}});
    let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}});
    let crd = json!({"group": "a.b", "scope": "Cluster", "names": {"kind": "Num", "plural": "nums"},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]});
    for (level, code) in [(V1_35, 201), (V1_36, 422)] {
        let server = server(level).await;
        let crds = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        admin(&server).send("POST", crds, named("nums.a.b", crd.clone())).await.ok();
        admin(&server).until(201, "POST", "/apis/a.b/v1/nums", named("most", json!({"n": i32::MAX}))).await;
        let more =
            admin(&server).send("POST", "/apis/a.b/v1/nums", named("more", json!({"n": 1_i64 << 31}))).await;
        assert_eq!(more.code, code, "{more:?}");
    }
}
