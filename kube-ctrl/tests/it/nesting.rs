//! Tests with stored objects whose `managedFields` exceed the recursion limit of `serde_json`, as an earlier
//! release could write them.

use super::cluster::{ApiServerVariant, PreloadedObject, TestCluster, from};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, ResourceQuota};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::api::{Api, DeleteParams, PostParams};
use serde_json::{Value, json};

const NAMESPACE: &str = "deep";

fn tree(name: &str, owners: Value) -> PreloadedObject {
    let nested = |key: &str, leaf| (0..126).fold(leaf, |inner, _| Value::from_iter([(key, inner)]));
    let fields = json!({"f:spec": nested("f:a", json!({}))});
    let entry = json!({"apiVersion": "example.com/v1", "fieldsType": "FieldsV1", "fieldsV1": fields, "manager": "m", "operation": "Update"});
    let metadata = json!({"name": name, "namespace": NAMESPACE, "uid": name, "generation": 1, "ownerReferences": owners, "managedFields": [entry]});
    let object = json!({"apiVersion": "example.com/v1", "kind": "Tree", "metadata": metadata, "spec": nested("a", json!(1))});
    PreloadedObject { group: "example.com", plural: "trees", object }
}

async fn start(stored: Vec<PreloadedObject>) -> TestCluster {
    let cluster = TestCluster::start_seeded(ApiServerVariant::Real, stored, &["*"]).await;
    cluster.namespace(NAMESPACE).await;
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let versions = json!([{"name": "v1", "served": true, "storage": true, "schema": schema}]);
    let spec = json!({"group": "example.com", "scope": "Namespaced", "names": {"plural": "trees", "kind": "Tree"}, "versions": versions});
    let definition = from(json!({"metadata": {"name": "trees.example.com"}, "spec": spec}));
    let definitions = Api::<CustomResourceDefinition>::all(cluster.client.clone());
    definitions.create(&PostParams::default(), &definition).await.unwrap();
    cluster
}

async fn is_gone(cluster: &TestCluster, name: &str) -> bool {
    let request = http::Request::get(format!("/apis/example.com/v1/namespaces/{NAMESPACE}/trees/{name}"));
    let response = cluster.client.request_text(request.body(Vec::new()).unwrap()).await;
    matches!(response, Err(kube::Error::Api(status)) if status.code == 404)
}

#[tokio::test(start_paused = true)]
async fn namespace_with_deeply_nested_managed_fields_terminates() {
    let cluster = start(vec![tree("old", json!([]))]).await;
    let namespaces = Api::<Namespace>::all(cluster.client.clone());
    namespaces.delete(NAMESPACE, &DeleteParams::default()).await.unwrap();
    cluster
        .wait_until("the namespace is gone", || async {
            namespaces.get_opt(NAMESPACE).await.unwrap().is_none()
        })
        .await;
    assert!(is_gone(&cluster, "old").await);
}

#[tokio::test(start_paused = true)]
async fn garbage_collector_collects_objects_with_deeply_nested_managed_fields() {
    let owned_by = |name: &str| json!([{"apiVersion": "example.com/v1", "kind": "Tree", "name": name, "uid": "earlier"}]);
    let cluster = start(vec![tree("successor", json!([])), tree("dependent", owned_by("successor"))]).await;
    let maps = Api::<ConfigMap>::namespaced(cluster.client.clone(), NAMESPACE);
    let map = from(json!({"metadata": {"name": "dependent", "ownerReferences": owned_by("successor")}}));
    maps.create(&PostParams::default(), &map).await.unwrap();
    cluster.wait_until("the Tree is collected", || is_gone(&cluster, "dependent")).await;
    cluster
        .wait_until("the ConfigMap is collected", || async {
            maps.get_opt("dependent").await.unwrap().is_none()
        })
        .await;
    assert!(!is_gone(&cluster, "successor").await);
}

#[tokio::test(start_paused = true)]
async fn quota_counts_objects_with_deeply_nested_managed_fields() {
    const COUNT: &str = "count/trees.example.com";
    let cluster = start(vec![tree("old", json!([]))]).await;
    let quotas = Api::<ResourceQuota>::namespaced(cluster.client.clone(), NAMESPACE);
    let quota = from(json!({"metadata": {"name": "q"}, "spec": {"hard": {COUNT: "5"}}}));
    quotas.create(&PostParams::default(), &quota).await.unwrap();
    let is_counted = || async { json!(quotas.get("q").await.unwrap())["status"]["used"][COUNT] == "1" };
    cluster.wait_until("the Tree is counted", is_counted).await;
}
