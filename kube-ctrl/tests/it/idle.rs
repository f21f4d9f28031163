//! A cluster with nothing to do.

use super::cluster::{Cluster, Server, on_both};
use super::workloads::{is_rolled_out, web};
use super::{daemons, jobs, stateful, survivors};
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

on_both!(hours_without_changes_are_hours_without_writes);

#[tokio::test(start_paused = true)]
async fn a_recent_cluster_rests_too() {
    hours_without_changes_are_hours_without_writes(Server::Recent).await;
}

/// The store's revision, which every write raises.
async fn revision(cluster: &Cluster) -> u64 {
    let list = Api::<Pod>::all(cluster.client.clone()).list(&ListParams::default()).await.unwrap();
    list.metadata.resource_version.unwrap().parse().unwrap()
}

/// What only the real server has.
async fn furnish(cluster: &Cluster) {
    let hard = json!({"pods": "99", "count/configmaps": "99"});
    cluster.create::<ResourceQuota>(json!({"metadata": {"name": "q"}, "spec": {"hard": hard}})).await;
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "", "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/srv"}});
    survivors::make::<PersistentVolume>(cluster, json!({"metadata": {"name": "v"}, "spec": spec})).await;
    cluster.create::<PersistentVolumeClaim>(survivors::claim("v", "v", "1Gi")).await;
    let annotations = json!({"kubernetes.io/service-account.name": "default"});
    let token = json!({"metadata": {"name": "tok", "annotations": annotations}, "type": "kubernetes.io/service-account-token"});
    cluster.create::<Secret>(token).await;
    let range = json!({"metadata": {"name": "more"}, "spec": {"cidrs": ["10.200.0.0/24"]}});
    survivors::make::<ServiceCIDR>(cluster, range).await;
}

async fn hours_without_changes_are_hours_without_writes(server: Server) {
    let cluster = Cluster::start(server, &["*"]).await;
    cluster.create_node("node-1").await;
    cluster.keep_alive("node-1");
    let agent = cluster.run_pods();
    let service = json!({
        "metadata": {"name": "web"},
        "spec": {"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": "http"}]},
    });
    cluster.create::<Service>(service).await;
    cluster.create::<Deployment>(web(3)).await;
    cluster.until("rolled out", || is_rolled_out(&cluster, 3)).await;
    cluster.create::<StatefulSet>(stateful::db(json!({"replicas": 2}))).await;
    cluster.create::<DaemonSet>(daemons::agent(json!({}), json!({}))).await;
    cluster.create::<Job>(jobs::sum(json!({}), "well")).await;
    cluster.create::<CronJob>(jobs::tick(json!({"suspend": true}))).await;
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
    if !matches!(server, Server::Fake) {
        furnish(&cluster).await;
    }
    cluster.until("the set is there", || stateful::is_settled(&cluster, 2)).await;
    cluster.until("the job is over", || async { jobs::end(&cluster).await.is_some() }).await;
    tokio::time::sleep(Duration::from_secs(60)).await;

    agent.abort();
    let before = revision(&cluster).await;
    let hours = 6;
    tokio::time::sleep(Duration::from_secs(hours * 3600)).await;
    let renewals = hours * 360;
    // Events expire meanwhile, which the real store counts as writes too.
    let events = cluster.events().await.len() as u64;
    let written = revision(&cluster).await - before;
    assert!(written <= renewals + 64, "{written} writes, {renewals} of them by the node, {events} events");
    assert!(is_rolled_out(&cluster, 3).await);
}
