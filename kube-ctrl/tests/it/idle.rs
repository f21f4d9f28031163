//! Tests that controllers do not write to an idle cluster.

use super::cluster::{ApiServerVariant, TestCluster, on_both};
use super::workloads::{is_rolled_out, web_deployment};
use super::{daemonsets, jobs, stateful, survivors};
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::api::core::v1::{
    Endpoints, PersistentVolume, PersistentVolumeClaim, Pod, ReplicationController, ResourceQuota, Secret,
    Service,
};
use k8s_openapi::api::networking::v1::ServiceCIDR;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, ListParams};
use serde_json::json;
use std::time::Duration;

on_both!(idle_cluster_causes_no_writes);

#[tokio::test(start_paused = true)]
async fn idle_cluster_causes_no_writes_on_1_37() {
    idle_cluster_causes_no_writes(ApiServerVariant::Recent).await;
}

/// Returns the store's revision, which every write increments.
async fn revision(cluster: &TestCluster) -> u64 {
    let list = Api::<Pod>::all(cluster.client.clone()).list(&ListParams::default()).await.unwrap();
    list.metadata.resource_version.unwrap().parse().unwrap()
}

/// Creates objects of the kinds that only the real API server supports.
async fn create_real_server_objects(cluster: &TestCluster) {
    let hard = json!({"pods": "99", "count/configmaps": "99"});
    cluster.create::<ResourceQuota>(json!({"metadata": {"name": "q"}, "spec": {"hard": hard}})).await;
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "", "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/srv"}});
    survivors::create_cluster_scoped::<PersistentVolume>(
        cluster,
        json!({"metadata": {"name": "v"}, "spec": spec}),
    )
    .await;
    cluster.create::<PersistentVolumeClaim>(survivors::claim("v", "v", "1Gi")).await;
    let annotations = json!({"kubernetes.io/service-account.name": "default"});
    let token = json!({"metadata": {"name": "tok", "annotations": annotations}, "type": "kubernetes.io/service-account-token"});
    cluster.create::<Secret>(token).await;
    let range = json!({"metadata": {"name": "more"}, "spec": {"cidrs": ["10.200.0.0/24"]}});
    survivors::create_cluster_scoped::<ServiceCIDR>(cluster, range).await;
}

async fn idle_cluster_causes_no_writes(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["*"]).await;
    cluster.create_node("node-1").await;
    cluster.keep_node_alive("node-1");
    let kubelet = cluster.run_pods();
    let service = json!({
        "metadata": {"name": "web"},
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": "http"}]},
    });
    cluster.create::<Service>(service).await;
    cluster.create::<Deployment>(web_deployment(3)).await;
    cluster.wait_until("rolled out", || is_rolled_out(&cluster, 3)).await;
    cluster.create::<StatefulSet>(stateful::stateful_set(json!({"replicas": 2}))).await;
    cluster.create::<DaemonSet>(daemonsets::daemon_set(json!({}), json!({}))).await;
    cluster.create::<Job>(jobs::job_manifest(json!({}), "well")).await;
    cluster.create::<CronJob>(jobs::cron_job_manifest(json!({"suspend": true}))).await;
    let budget = json!({"metadata": {"name": "db"}, "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "db"}}}});
    cluster.create::<PodDisruptionBudget>(budget).await;
    let controller = json!({"replicas": 1, "selector": {"app": "rc"}, "template": {"metadata": {"labels": {"app": "rc"}},
        "spec": {"containers": [{"name": "c", "image": "i"}]}}});
    cluster.create::<ReplicationController>(json!({"metadata": {"name": "rc"}, "spec": controller})).await;
    let subsets = json!([{"addresses": [{"ip": "192.0.2.9"}], "ports": [{"port": 80, "protocol": "TCP"}]}]);
    let outside =
        json!({"clusterIP": "10.96.0.8", "ipFamilies": ["IPv4"], "ports": [{"port": 80, "protocol": "TCP"}]});
    cluster.create::<Service>(json!({"metadata": {"name": "outside"}, "spec": outside})).await;
    cluster.create::<Endpoints>(json!({"metadata": {"name": "outside"}, "subsets": subsets})).await;
    if !matches!(server, ApiServerVariant::Fake) {
        create_real_server_objects(&cluster).await;
    }
    cluster.wait_until("the set is there", || stateful::is_settled(&cluster, 2)).await;
    cluster
        .wait_until("the job is over", || async { jobs::terminal_condition(&cluster).await.is_some() })
        .await;
    tokio::time::sleep(Duration::from_secs(60)).await;

    kubelet.abort();
    let before = revision(&cluster).await;
    let hours = test_support::sweep_size(1, 6);
    tokio::time::sleep(Duration::from_secs(hours * 3600)).await;
    let renewals = hours * 360;
    // Events expire in the meantime, and the real store counts their deletions as writes.
    let events = cluster.events().await.len() as u64;
    let written = revision(&cluster).await - before;
    assert!(written <= renewals + 64, "{written} writes, {renewals} of them by the node, {events} events");
    assert!(is_rolled_out(&cluster, 3).await);
}
