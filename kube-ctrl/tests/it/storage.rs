//! PVC and PV tests against the real API server.

use super::cluster::{ApiServerVariant, TestCluster, from};
use super::faults::{assert_converges_under_faults, settle};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube_ctrl::localpath::{
    LocalPathProvisioner, MemoryFolders, PROVISIONER, ProvisionRequest, RANCHER_PROVISIONER,
    VolumeDirectories,
};
use kube_ctrl::{Config, ControllerManager};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const STORAGE: [&str; 4] = [
    "persistentvolume-binder-controller",
    "ephemeral-volume-controller",
    "persistentvolumeclaim-protection-controller",
    "persistentvolume-protection-controller",
];

fn claim(name: &str, class: &str) -> Value {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": class, "resources": {"requests": {"storage": "1Gi"}}});
    json!({"metadata": {"name": name}, "spec": spec})
}

async fn phase(cluster: &TestCluster, name: &str) -> String {
    let claim = cluster.api::<PersistentVolumeClaim>().get(name).await.unwrap();
    claim.status.and_then(|status| status.phase).unwrap_or_default()
}

async fn volume_phase(cluster: &TestCluster, name: &str) -> String {
    let volume = Api::<PersistentVolume>::all(cluster.client.clone()).get_opt(name).await.unwrap();
    volume.map_or("gone".to_owned(), |volume| volume.status.unwrap().phase.unwrap_or_default())
}

#[tokio::test(start_paused = true)]
async fn pvc_binds_smallest_fitting_pv_and_released_pv_is_not_reused() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &STORAGE).await;
    let volumes: Api<PersistentVolume> = Api::all(cluster.client.clone());
    for (name, size) in [("large", "9Gi"), ("fit", "2Gi"), ("small", "1Mi")] {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "by-hand", "capacity": {"storage": size},
            "persistentVolumeReclaimPolicy": "Retain", "hostPath": {"path": "/srv"}});
        let volume = from(json!({"metadata": {"name": name}, "spec": spec}));
        volumes.create(&PostParams::default(), &volume).await.unwrap();
    }
    cluster.wait_until("available", || async { volume_phase(&cluster, "fit").await == "Available" }).await;
    cluster.create::<PersistentVolumeClaim>(claim("data", "by-hand")).await;
    cluster.wait_until("bound", || async { phase(&cluster, "data").await == "Bound" }).await;
    let claims = cluster.api::<PersistentVolumeClaim>();
    let bound = claims.get("data").await.unwrap();
    assert_eq!(bound.spec.unwrap().volume_name.as_deref(), Some("fit"));
    assert_eq!(bound.status.unwrap().capacity.unwrap()["storage"].0, "2Gi");
    assert_eq!(volume_phase(&cluster, "fit").await, "Bound");
    claims.delete("data", &DeleteParams::default()).await.unwrap();
    cluster.wait_until("released", || async { volume_phase(&cluster, "fit").await == "Released" }).await;
    cluster.create::<PersistentVolumeClaim>(claim("data", "by-hand")).await;
    cluster.wait_until("bound again", || async { phase(&cluster, "data").await == "Bound" }).await;
    assert_eq!(volume_phase(&cluster, "large").await, "Bound", "what is released is nobody's");
}

async fn start_provisioner(cluster: &TestCluster) -> (Arc<MemoryFolders>, CancellationToken) {
    let classes: Api<StorageClass> = Api::all(cluster.client.clone());
    let class = json!({"metadata": {"name": "local-path"}, "provisioner": PROVISIONER, "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true});
    classes.create(&PostParams::default(), &from(class)).await.unwrap();
    let volume_dirs = Arc::new(MemoryFolders::default());
    let shutdown = CancellationToken::new();
    let provisioner_dirs = volume_dirs.clone();
    let config = Config { controllers: Vec::new(), clock: cluster.clock, ..Config::default() };
    let manager = ControllerManager::new(cluster.client.clone(), config)
        .with(move |informers| LocalPathProvisioner::new(informers, ["node-1".to_owned()], provisioner_dirs));
    tokio::spawn(manager.run(shutdown.clone()));
    cluster.create_node("node-1").await;
    (volume_dirs, shutdown)
}

async fn select_node(cluster: &TestCluster, claim: &str) {
    let chosen = json!({"metadata": {"annotations": {"volume.kubernetes.io/selected-node": "node-1"}}});
    let claims = cluster.api::<PersistentVolumeClaim>();
    claims.patch(claim, &PatchParams::default(), &Patch::Merge(chosen)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn local_path_volume_is_provisioned_expanded_and_deleted() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &STORAGE).await;
    let (volume_dirs, _stop) = start_provisioner(&cluster).await;
    cluster.create::<PersistentVolumeClaim>(claim("data", "local-path")).await;
    let expected_event = "WaitForFirstConsumer waiting for first consumer to be created before binding";
    cluster
        .wait_until("an event", || async { cluster.events().await.contains(&expected_event.to_owned()) })
        .await;
    assert_eq!((phase(&cluster, "data").await.as_str(), volume_dirs.volumes().len()), ("Pending", 0));

    select_node(&cluster, "data").await;
    cluster.wait_until("bound", || async { phase(&cluster, "data").await == "Bound" }).await;
    let name = volume_dirs.volumes().remove(0);
    let volume = Api::<PersistentVolume>::all(cluster.client.clone()).get(&name).await.unwrap();
    assert_eq!(volume.spec.unwrap().local.unwrap().path, format!("/simulated/{name}"));

    let claims = cluster.api::<PersistentVolumeClaim>();
    let larger = json!({"spec": {"resources": {"requests": {"storage": "3Gi"}}}});
    claims.patch("data", &PatchParams::default(), &Patch::Merge(larger)).await.unwrap();
    cluster
        .wait_until("grown", || async {
            claims.get("data").await.unwrap().status.unwrap().capacity.unwrap()["storage"].0 == "3Gi"
        })
        .await;
    claims.delete("data", &DeleteParams::default()).await.unwrap();
    cluster.wait_until("gone", || async { volume_phase(&cluster, &name).await == "gone" }).await;
    assert_eq!(volume_dirs.volumes(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn local_path_serves_rancher_class_only_on_request() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &STORAGE).await;
    let (volume_dirs, stop) = start_provisioner(&cluster).await;
    let classes: Api<StorageClass> = Api::all(cluster.client.clone());
    for (name, mode) in [("delayed", "WaitForFirstConsumer"), ("immediate", "Immediate")] {
        let class = json!({"metadata": {"name": name}, "provisioner": RANCHER_PROVISIONER, "volumeBindingMode": mode});
        classes.create(&PostParams::default(), &from(class)).await.unwrap();
        cluster.create::<PersistentVolumeClaim>(claim(name, name)).await;
    }
    select_node(&cluster, "delayed").await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(volume_dirs.volumes(), [""; 0]);

    let dirs = volume_dirs.clone();
    let config = Config { controllers: Vec::new(), clock: cluster.clock, ..Config::default() };
    let manager = ControllerManager::new(cluster.client.clone(), config).with(move |informers| {
        LocalPathProvisioner::new(informers, ["node-1".to_owned()], dirs).with_rancher_classes()
    });
    tokio::spawn(manager.run(stop));

    cluster.wait_until("bound", || async { phase(&cluster, "delayed").await == "Bound" }).await;
    let refusal = "StorageClass \"immediate\" needs volumeBindingMode: WaitForFirstConsumer";
    cluster
        .wait_until("refused", || async {
            cluster.events().await.iter().any(|event| event.ends_with(refusal))
        })
        .await;

    // The PV is marked as ours, or nobody would delete it.
    cluster.api::<PersistentVolumeClaim>().delete("delayed", &DeleteParams::default()).await.unwrap();
    cluster.wait_until("deleted", || async { volume_dirs.volumes().is_empty() }).await;
}

#[tokio::test(start_paused = true)]
async fn local_path_directory_is_kept_for_restored_pvc() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &STORAGE).await;
    let (volume_dirs, _stop) = start_provisioner(&cluster).await;
    volume_dirs.provision(&ProvisionRequest::new("a", "old")).await.unwrap();
    let mut restored = claim("data", "local-path");
    restored["spec"]["volumeName"] = json!("old");
    cluster.create::<PersistentVolumeClaim>(restored).await;
    let annotations =
        json!({"pv.kubernetes.io/provisioned-by": PROVISIONER, "kube-node/local-path-node": "node-1"});
    let before = json!({"namespace": "default", "name": "data", "uid": "of-another-day"});
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "local-path", "capacity": {"storage": "1Gi"},
        "persistentVolumeReclaimPolicy": "Delete", "claimRef": before, "hostPath": {"path": "/srv"}});
    let volume = from(json!({"metadata": {"name": "old", "annotations": annotations}, "spec": spec}));
    let volumes: Api<PersistentVolume> = Api::all(cluster.client.clone());
    volumes.create(&PostParams::default(), &volume).await.unwrap();
    cluster.wait_until("released", || async { volume_phase(&cluster, "old").await == "Released" }).await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(volume_dirs.volumes(), ["old"]);
    cluster.api::<PersistentVolumeClaim>().delete("data", &DeleteParams::default()).await.unwrap();
    cluster.wait_until("gone", || async { volume_phase(&cluster, "old").await == "gone" }).await;
    assert_eq!(volume_dirs.volumes(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn ephemeral_volume_pvc_is_created_and_bound() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &STORAGE).await;
    let (_volume_dirs, _stop) = start_provisioner(&cluster).await;
    let template = json!({"spec": claim("", "local-path")["spec"]});
    let volumes = json!([{"name": "scratch", "ephemeral": {"volumeClaimTemplate": template}}]);
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "volumes": volumes});
    cluster.create::<Pod>(json!({"metadata": {"name": "p"}, "spec": spec})).await;
    let claims = cluster.api::<PersistentVolumeClaim>();
    cluster.wait_until("a claim", || async { claims.get_opt("p-scratch").await.unwrap().is_some() }).await;
    let expected_event = "WaitForPodScheduled waiting for pod p to be scheduled".to_owned();
    cluster.wait_until("an event", || async { cluster.events().await.contains(&expected_event) }).await;
    select_node(&cluster, "p-scratch").await;
    cluster.wait_until("bound", || async { phase(&cluster, "p-scratch").await == "Bound" }).await;
}

/// Creates a PV with the `Recycle` policy that the PVC `first` has released and the PVC `second` is waiting for.
async fn release_recyclable_volume(cluster: &TestCluster) {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "by-hand", "capacity": {"storage": "1Gi"},
        "persistentVolumeReclaimPolicy": "Recycle", "hostPath": {"path": "/srv"}});
    let volume = from(json!({"metadata": {"name": "v"}, "spec": spec}));
    Api::<PersistentVolume>::all(cluster.client.clone())
        .create(&PostParams::default(), &volume)
        .await
        .unwrap();
    cluster.create::<PersistentVolumeClaim>(claim("first", "by-hand")).await;
    cluster.wait_until("bound", || async { phase(cluster, "first").await == "Bound" }).await;
    cluster.create::<PersistentVolumeClaim>(claim("second", "by-hand")).await;
    cluster.api::<PersistentVolumeClaim>().delete("first", &DeleteParams::default()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn pv_recycling_converges_under_fault_injection() {
    assert_converges_under_faults(ApiServerVariant::Real, &STORAGE, |cluster| {
        Box::pin(async move {
            release_recyclable_volume(&cluster).await;
            let pods: Api<Pod> = Api::namespaced(cluster.client.clone(), "default");
            let has_recycler = || async { pods.get_opt("recycler-for-v").await.unwrap().is_some() };
            cluster.wait_until("a recycler", has_recycler).await;
            settle().await;
            assert_eq!(phase(&cluster, "second").await, "Pending", "it has not been emptied");
            let patch = Patch::Merge(json!({"status": {"phase": "Succeeded"}}));
            pods.patch_status("recycler-for-v", &PatchParams::default(), &patch).await.unwrap();
            cluster.wait_until("bound again", || async { phase(&cluster, "second").await == "Bound" }).await;
            settle().await;
            assert!(!has_recycler().await, "nobody empties what the second claim has");
            volume_phase(&cluster, "v").await
        })
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn recycled_pv_binds_next_pvc_after_recycler_succeeds() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &STORAGE).await;
    release_recyclable_volume(&cluster).await;
    let pods: Api<Pod> = Api::namespaced(cluster.client.clone(), "default");
    let recycler = || async { pods.get_opt("recycler-for-v").await.unwrap() };
    cluster.wait_until("a recycler", || async { recycler().await.is_some() }).await;
    let end = async |phase: &str| {
        let patch = Patch::Merge(json!({"status": {"phase": phase}}));
        pods.patch_status("recycler-for-v", &PatchParams::default(), &patch).await.unwrap();
    };
    end("Failed").await;
    cluster.wait_until("failed", || async { volume_phase(&cluster, "v").await == "Failed" }).await;
    pods.delete("recycler-for-v", &DeleteParams::default()).await.unwrap();
    cluster.wait_until("another attempt", || async { recycler().await.is_some() }).await;
    assert_eq!(phase(&cluster, "second").await, "Pending");
    end("Succeeded").await;
    cluster.wait_until("bound again", || async { phase(&cluster, "second").await == "Bound" }).await;
    cluster.wait_until("no recycler", || async { recycler().await.is_none() }).await;
}
