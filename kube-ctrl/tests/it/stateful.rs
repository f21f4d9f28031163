//! StatefulSets over the fake API and the real one.

use super::cluster::{Cluster, Server, on_both};
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ReplicationController};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Patch, PatchParams};
use kube_ctrl_informer::Field;
use serde_json::{Value, json};

on_both!(
    pods_come_in_order_and_are_updated_in_the_opposite_one,
    a_canary_stays_where_the_partition_is,
    claims_outlive_their_pods,
    a_replication_controller_keeps_its_pods_and_releases_others,
    a_budget_follows_the_pods_that_are_ready,
);

pub(crate) fn db(spec: Value) -> Value {
    let template = json!({"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "c", "image": "demo:1"}]}});
    let mut set = json!({
        "metadata": {"name": "db"},
        "spec": {"replicas": 3, "serviceName": "db", "selector": {"matchLabels": {"app": "db"}}, "template": template,
                 "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}},
    });
    spec.as_object().unwrap().iter().for_each(|(name, value)| set["spec"][name] = value.clone());
    set
}

pub(crate) async fn patch(cluster: &Cluster, patch: Value) {
    let sets = cluster.api::<StatefulSet>();
    sets.patch("db", &PatchParams::default(), &Patch::Merge(patch)).await.unwrap();
}

pub(crate) fn image(tag: &str) -> Value {
    json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": tag}]}}}})
}

/// Name and image of each pod.
pub(crate) async fn images(cluster: &Cluster) -> Vec<String> {
    let pods: Vec<Pod> = cluster.list().await;
    let mut all: Vec<String> = pods
        .iter()
        .map(|pod| {
            let image = pod.spec.as_ref().unwrap().containers[0].image.clone().unwrap();
            format!("{} {image}", pod.metadata.name.as_ref().unwrap())
        })
        .collect();
    all.sort();
    all
}

/// Whether all pods that are wanted are ready and of the newest version, and the status says so.
pub(crate) async fn is_settled(cluster: &Cluster, replicas: i32) -> bool {
    let set = cluster.api::<StatefulSet>().get("db").await.unwrap();
    let status = set.status.unwrap_or_default();
    status.observed_generation == set.metadata.generation
        && [Some(status.replicas), status.ready_replicas, status.updated_replicas] == [Some(replicas); 3]
        && status.current_revision == status.update_revision
}

async fn pods_come_in_order_and_are_updated_in_the_opposite_one(server: Server) {
    let cluster = Cluster::start(server, &["statefulset-controller"]).await;
    cluster.run_pods();
    cluster.create::<StatefulSet>(db(json!({}))).await;
    cluster.until("three pods", || is_settled(&cluster, 3)).await;
    patch(&cluster, image("demo:2")).await;
    cluster.until("updated", || is_settled(&cluster, 3)).await;
    assert_eq!(images(&cluster).await, ["db-0 demo:2", "db-1 demo:2", "db-2 demo:2"]);
    patch(&cluster, image("demo:1")).await;
    cluster.until("rolled back", || is_settled(&cluster, 3)).await;
    let revisions: Vec<ControllerRevision> = cluster.list().await;
    let mut numbers: Vec<i64> = revisions.iter().map(|revision| revision.revision.value()).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, [2, 3], "the first one is the newest again");
    patch(&cluster, json!({"spec": {"replicas": 1}})).await;
    cluster.until("one pod", || is_settled(&cluster, 1)).await;

    let events = cluster.events().await;
    let told = |verb: &str| {
        let pods =
            events.iter().filter_map(|event| event.split_once(&format!("{verb} Pod "))?.1.split(' ').next());
        pods.map(str::to_owned).collect::<Vec<_>>()
    };
    // Repetitions are counted, so that each name comes once.
    assert_eq!(told("Create"), ["db-0", "db-1", "db-2"]);
    assert_eq!(told("Delete"), ["db-2", "db-1", "db-0"]);
    assert!(
        events.contains(&"SuccessfulCreate Create Pod db-0 in StatefulSet db successful".into()),
        "{events:?}"
    );
}

async fn a_canary_stays_where_the_partition_is(server: Server) {
    let cluster = Cluster::start(server, &["statefulset-controller"]).await;
    cluster.run_pods();
    cluster.create::<StatefulSet>(db(json!({}))).await;
    cluster.until("three pods", || is_settled(&cluster, 3)).await;
    patch(&cluster, json!({"spec": {"updateStrategy": {"rollingUpdate": {"partition": 2}}}})).await;
    patch(&cluster, image("demo:2")).await;
    let canary = ["db-0 demo:1", "db-1 demo:1", "db-2 demo:2"];
    cluster.until("one is new", || async { images(&cluster).await == canary }).await;
    cluster.api::<Pod>().delete("db-0", &Default::default()).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(30)).await;
    assert_eq!(images(&cluster).await, canary, "the first comes back as it was");
    patch(&cluster, json!({"spec": {"updateStrategy": {"rollingUpdate": {"partition": 0}}}})).await;
    cluster.until("all are new", || is_settled(&cluster, 3)).await;
}

async fn claims_outlive_their_pods(server: Server) {
    let cluster = Cluster::start(server, &["statefulset-controller"]).await;
    cluster.run_pods();
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let templates = json!([{"metadata": {"name": "data"}, "spec": claim}]);
    let policy = json!({"whenDeleted": "Delete", "whenScaled": "Retain"});
    let spec = json!({"replicas": 2, "volumeClaimTemplates": templates, "persistentVolumeClaimRetentionPolicy": policy});
    cluster.create::<StatefulSet>(db(spec)).await;
    cluster.until("two pods", || is_settled(&cluster, 2)).await;
    patch(&cluster, json!({"spec": {"replicas": 1}})).await;
    cluster.until("one pod", || is_settled(&cluster, 1)).await;
    let claims: Vec<PersistentVolumeClaim> = cluster.list().await;
    let owner =
        |claim: &PersistentVolumeClaim| claim.metadata.owner_references.as_ref().unwrap()[0].kind.clone();
    let told: Vec<_> =
        claims.iter().map(|claim| (claim.metadata.name.clone().unwrap(), owner(claim))).collect();
    assert_eq!(told, ["data-db-0", "data-db-1"].map(|name| (name.to_owned(), "StatefulSet".to_owned())));
    // Now the owner of an existing claim has to change, with no more rights than upstream's role has.
    let policy = json!({"whenScaled": "Delete"});
    patch(&cluster, json!({"spec": {"replicas": 0, "persistentVolumeClaimRetentionPolicy": policy}})).await;
    cluster.until("no pod", || async { images(&cluster).await.is_empty() }).await;
    assert_eq!(owner(&cluster.list::<PersistentVolumeClaim>().await[0]), "Pod");
}

async fn a_replication_controller_keeps_its_pods_and_releases_others(server: Server) {
    let cluster = Cluster::start(server, &["replicationcontroller-controller"]).await;
    cluster.run_pods();
    let spec = db(json!({"replicas": 2, "selector": {"app": "db"}}))["spec"].clone();
    let spec =
        json!({"replicas": spec["replicas"], "selector": spec["selector"], "template": spec["template"]});
    cluster.create::<ReplicationController>(json!({"metadata": {"name": "old"}, "spec": spec})).await;
    let ready = || async {
        let status =
            cluster.api::<ReplicationController>().get("old").await.unwrap().status.unwrap_or_default();
        (status.replicas, status.ready_replicas) == (2, Some(2))
    };
    cluster.until("two pods", ready).await;
    let name = cluster.list::<Pod>().await.remove(0).metadata.name.unwrap();
    let other = json!({"metadata": {"labels": {"app": "other"}}});
    cluster.api::<Pod>().patch(&name, &PatchParams::default(), &Patch::Merge(other)).await.unwrap();
    cluster.until("another pod", || async { cluster.list::<Pod>().await.len() == 3 }).await;
    cluster.until("it says so", ready).await;
    let released = cluster.api::<Pod>().get(&name).await.unwrap();
    assert!(released.metadata.owner_references.is_none_or(|owners| owners.is_empty()));
}

async fn a_budget_follows_the_pods_that_are_ready(server: Server) {
    let cluster = Cluster::start(server, &["statefulset-controller", "disruption-controller"]).await;
    let budget = json!({"metadata": {"name": "db"}, "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "db"}}}});
    cluster.create::<PodDisruptionBudget>(budget).await;
    cluster.create::<StatefulSet>(db(json!({"podManagementPolicy": "Parallel"}))).await;
    let numbers = || async {
        let status = cluster.api::<PodDisruptionBudget>().get("db").await.unwrap().status.unwrap_or_default();
        [status.expected_pods, status.desired_healthy, status.current_healthy, status.disruptions_allowed]
            .map(Field::value)
    };
    cluster.until("nothing may go", || async { numbers().await == [3, 2, 0, 0] }).await;
    cluster.run_pods();
    cluster.until("one may go", || async { numbers().await == [3, 2, 3, 1] }).await;
}
