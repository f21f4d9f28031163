//! Namespace lifecycle tests against the fake and the real API server.

use super::cluster::{ApiServerVariant, TestCluster, from, on_both};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Pod, ServiceAccount};
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use serde_json::json;

on_both!(
    default_service_account_and_root_ca_are_recreated,
    namespace_deletion_removes_pods_before_other_content,
);

const NAMESPACES: [&str; 3] =
    ["namespace-controller", "serviceaccount-controller", "root-ca-certificate-publisher-controller"];

async fn default_service_account_and_root_ca_are_recreated(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &NAMESPACES).await;
    let complete = || async {
        let accounts: Vec<ServiceAccount> = cluster.list().await;
        let maps: Vec<ConfigMap> = cluster.list().await;
        accounts.len() == 1 && maps.len() == 1 && maps[0].data.as_ref().unwrap()["ca.crt"] == "PEM"
    };
    cluster.wait_until("account and map", complete).await;
    cluster.api::<ServiceAccount>().delete("default", &DeleteParams::default()).await.unwrap();
    cluster.api::<ConfigMap>().delete("kube-root-ca.crt", &DeleteParams::default()).await.unwrap();
    cluster.wait_until("made again", complete).await;
}

async fn namespace_deletion_removes_pods_before_other_content(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &NAMESPACES).await;
    cluster.namespace("team").await;
    let pods: Api<Pod> = Api::namespaced(cluster.client.clone(), "team");
    let maps: Api<ConfigMap> = Api::namespaced(cluster.client.clone(), "team");
    let accounts: Api<ServiceAccount> = Api::namespaced(cluster.client.clone(), "team");
    cluster
        .wait_until("the account", || async { accounts.get_opt("default").await.unwrap().is_some() })
        .await;
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}]});
    let pod = from(json!({"metadata": {"name": "p"}, "spec": spec}));
    pods.create(&PostParams::default(), &pod).await.unwrap();
    maps.create(&PostParams::default(), &from(json!({"metadata": {"name": "m"}}))).await.unwrap();
    let namespaces: Api<Namespace> = Api::all(cluster.client.clone());
    let deleted_at = tokio::time::Instant::now();
    namespaces.delete("team", &DeleteParams::default()).await.unwrap();

    let is_deleting = || async { pods.get("p").await.unwrap().metadata.deletion_timestamp.is_some() };
    cluster.wait_until("the pod is being deleted", is_deleting).await;
    assert!(deleted_at.elapsed().as_secs() >= 5, "the content is left alone for the grace period");
    assert!(maps.get_opt("m").await.unwrap().is_some(), "what pods need must outlive them");
    cluster
        .wait_until("the conditions tell", || async {
            let namespace = namespaces.get("team").await.unwrap();
            let conditions = namespace.status.and_then(|status| status.conditions).unwrap_or_default();
            conditions.iter().any(|c| c.type_ == "NamespaceContentRemaining" && c.status == "True")
        })
        .await;
    cluster.run_pods();
    cluster
        .wait_until("the namespace is gone", || async { namespaces.get_opt("team").await.unwrap().is_none() })
        .await;
    assert!(maps.list(&ListParams::default()).await.unwrap().items.is_empty());
}
