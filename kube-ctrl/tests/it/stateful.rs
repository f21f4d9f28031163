//! StatefulSet, ReplicationController and PodDisruptionBudget tests against the fake and the real API server.

use super::cluster::{ApiServerVariant, TestCluster, on_both};
use k8s_openapi::api::apps::v1::{ControllerRevision, StatefulSet};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod, ReplicationController};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Patch, PatchParams};
use kube_ctrl_informer::Field;
use serde_json::{Value, json};

on_both!(
    statefulset_creates_in_order_and_updates_in_reverse,
    statefulset_partition_limits_rollout_to_canary,
    statefulset_pvcs_follow_retention_policy_on_scale_down,
    replication_controller_releases_and_replaces_relabeled_pod,
    pdb_status_tracks_ready_pods,
);

pub(crate) fn stateful_set(spec: Value) -> Value {
    let template = json!({"metadata": {"labels": {"app": "db"}}, "spec": {"containers": [{"name": "c", "image": "demo:1"}]}});
    let mut set = json!({
        "metadata": {"name": "db"},
        "spec": {"replicas": 3, "serviceName": "db", "selector": {"matchLabels": {"app": "db"}}, "template": template,
                 "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}},
    });
    spec.as_object().unwrap().iter().for_each(|(name, value)| set["spec"][name] = value.clone());
    set
}

pub(crate) async fn patch(cluster: &TestCluster, patch: Value) {
    let sets = cluster.api::<StatefulSet>();
    sets.patch("db", &PatchParams::default(), &Patch::Merge(patch)).await.unwrap();
}

pub(crate) fn image_patch(tag: &str) -> Value {
    json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "image": tag}]}}}})
}

/// Returns `<name> <image>` for each pod, sorted.
pub(crate) async fn images(cluster: &TestCluster) -> Vec<String> {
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

/// Whether the StatefulSet's status shows all `replicas` pods as ready and at the update revision.
pub(crate) async fn is_settled(cluster: &TestCluster, replicas: i32) -> bool {
    let set = cluster.api::<StatefulSet>().get("db").await.unwrap();
    let status = set.status.unwrap_or_default();
    status.observed_generation == set.metadata.generation
        && [Some(status.replicas), status.ready_replicas, status.updated_replicas] == [Some(replicas); 3]
        && status.current_revision == status.update_revision
}

async fn statefulset_creates_in_order_and_updates_in_reverse(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["statefulset-controller"]).await;
    cluster.run_pods();
    cluster.create::<StatefulSet>(stateful_set(json!({}))).await;
    cluster.wait_until("three pods", || is_settled(&cluster, 3)).await;
    patch(&cluster, image_patch("demo:2")).await;
    cluster.wait_until("updated", || is_settled(&cluster, 3)).await;
    assert_eq!(images(&cluster).await, ["db-0 demo:2", "db-1 demo:2", "db-2 demo:2"]);
    patch(&cluster, image_patch("demo:1")).await;
    cluster.wait_until("rolled back", || is_settled(&cluster, 3)).await;
    let revisions: Vec<ControllerRevision> = cluster.list().await;
    let mut numbers: Vec<i64> = revisions.iter().map(|revision| revision.revision.value()).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, [2, 3], "the first one is the newest again");
    patch(&cluster, json!({"spec": {"replicas": 1}})).await;
    cluster.wait_until("one pod", || is_settled(&cluster, 1)).await;

    let events = cluster.events().await;
    let pods_in_events = |verb: &str| {
        let pods =
            events.iter().filter_map(|event| event.split_once(&format!("{verb} Pod "))?.1.split(' ').next());
        pods.map(str::to_owned).collect::<Vec<_>>()
    };
    // Repeated events are deduplicated, so each pod name appears once.
    assert_eq!(pods_in_events("Create"), ["db-0", "db-1", "db-2"]);
    assert_eq!(pods_in_events("Delete"), ["db-2", "db-1", "db-0"]);
    assert!(
        events.contains(&"SuccessfulCreate Create Pod db-0 in StatefulSet db successful".into()),
        "{events:?}"
    );
}

async fn statefulset_partition_limits_rollout_to_canary(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["statefulset-controller"]).await;
    cluster.run_pods();
    cluster.create::<StatefulSet>(stateful_set(json!({}))).await;
    cluster.wait_until("three pods", || is_settled(&cluster, 3)).await;
    patch(&cluster, json!({"spec": {"updateStrategy": {"rollingUpdate": {"partition": 2}}}})).await;
    patch(&cluster, image_patch("demo:2")).await;
    let canary = ["db-0 demo:1", "db-1 demo:1", "db-2 demo:2"];
    cluster.wait_until("one is new", || async { images(&cluster).await == canary }).await;
    cluster.api::<Pod>().delete("db-0", &Default::default()).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(30)).await;
    assert_eq!(images(&cluster).await, canary, "the first comes back as it was");
    patch(&cluster, json!({"spec": {"updateStrategy": {"rollingUpdate": {"partition": 0}}}})).await;
    cluster.wait_until("all are new", || is_settled(&cluster, 3)).await;
}

async fn statefulset_pvcs_follow_retention_policy_on_scale_down(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["statefulset-controller"]).await;
    cluster.run_pods();
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let templates = json!([{"metadata": {"name": "data"}, "spec": claim}]);
    let policy = json!({"whenDeleted": "Delete", "whenScaled": "Retain"});
    let spec = json!({"replicas": 2, "volumeClaimTemplates": templates, "persistentVolumeClaimRetentionPolicy": policy});
    cluster.create::<StatefulSet>(stateful_set(spec)).await;
    cluster.wait_until("two pods", || is_settled(&cluster, 2)).await;
    patch(&cluster, json!({"spec": {"replicas": 1}})).await;
    cluster.wait_until("one pod", || is_settled(&cluster, 1)).await;
    let claims: Vec<PersistentVolumeClaim> = cluster.list().await;
    let owner =
        |claim: &PersistentVolumeClaim| claim.metadata.owner_references.as_ref().unwrap()[0].kind.clone();
    let owners: Vec<_> =
        claims.iter().map(|claim| (claim.metadata.name.clone().unwrap(), owner(claim))).collect();
    assert_eq!(owners, ["data-db-0", "data-db-1"].map(|name| (name.to_owned(), "StatefulSet".to_owned())));
    // Changing the retention policy changes the owner of an existing PVC, which must work with the
    // permissions of upstream's RBAC role.
    let policy = json!({"whenScaled": "Delete"});
    patch(&cluster, json!({"spec": {"replicas": 0, "persistentVolumeClaimRetentionPolicy": policy}})).await;
    cluster.wait_until("no pod", || async { images(&cluster).await.is_empty() }).await;
    assert_eq!(owner(&cluster.list::<PersistentVolumeClaim>().await[0]), "Pod");
}

async fn replication_controller_releases_and_replaces_relabeled_pod(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["replicationcontroller-controller"]).await;
    cluster.run_pods();
    let spec = stateful_set(json!({"replicas": 2, "selector": {"app": "db"}}))["spec"].clone();
    let spec =
        json!({"replicas": spec["replicas"], "selector": spec["selector"], "template": spec["template"]});
    cluster.create::<ReplicationController>(json!({"metadata": {"name": "old"}, "spec": spec})).await;
    let ready = || async {
        let status =
            cluster.api::<ReplicationController>().get("old").await.unwrap().status.unwrap_or_default();
        (status.replicas, status.ready_replicas) == (2, Some(2))
    };
    cluster.wait_until("two pods", ready).await;
    let name = cluster.list::<Pod>().await.remove(0).metadata.name.unwrap();
    let other = json!({"metadata": {"labels": {"app": "other"}}});
    cluster.api::<Pod>().patch(&name, &PatchParams::default(), &Patch::Merge(other)).await.unwrap();
    cluster.wait_until("another pod", || async { cluster.list::<Pod>().await.len() == 3 }).await;
    cluster.wait_until("it says so", ready).await;
    let released = cluster.api::<Pod>().get(&name).await.unwrap();
    assert!(released.metadata.owner_references.is_none_or(|owners| owners.is_empty()));
}

async fn pdb_status_tracks_ready_pods(server: ApiServerVariant) {
    let cluster = TestCluster::start(server, &["statefulset-controller", "disruption-controller"]).await;
    let budget = json!({"metadata": {"name": "db"}, "spec": {"maxUnavailable": 1, "selector": {"matchLabels": {"app": "db"}}}});
    cluster.create::<PodDisruptionBudget>(budget).await;
    cluster.create::<StatefulSet>(stateful_set(json!({"podManagementPolicy": "Parallel"}))).await;
    let numbers = || async {
        let status = cluster.api::<PodDisruptionBudget>().get("db").await.unwrap().status.unwrap_or_default();
        [status.expected_pods, status.desired_healthy, status.current_healthy, status.disruptions_allowed]
            .map(Field::value)
    };
    cluster.wait_until("nothing may go", || async { numbers().await == [3, 2, 0, 0] }).await;
    cluster.run_pods();
    cluster.wait_until("one may go", || async { numbers().await == [3, 2, 3, 1] }).await;
}
