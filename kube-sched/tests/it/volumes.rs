//! Tests of pods with PVCs against a real API server. The tests play the PV controller and the provisioner.

use std::fmt::Debug;
use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use kube::runtime::wait::await_condition;
use kube_sched::framework::{Binding, PreBind};
use kube_sched::internal::{PodVolumeBindings, VolumeBinding, parsed_claim};
use kube_sched::snapshot::Storage;
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json};

use crate::cluster::{TestCluster, node_of, scheduled_condition};

impl TestCluster {
    fn claims(&self) -> Api<PersistentVolumeClaim> {
        Api::default_namespaced(self.client.clone())
    }

    fn volumes(&self) -> Api<PersistentVolume> {
        Api::all(self.client.clone())
    }

    async fn create_storage_class(&self, provisioner: &str) {
        let class: StorageClass = from_value(
            json!({"metadata": {"name": "later"}, "provisioner": provisioner, "volumeBindingMode": "WaitForFirstConsumer"}),
        )
        .expect("valid");
        let api: Api<StorageClass> = Api::all(self.client.clone());
        api.create(&PostParams::default(), &class).await.expect("created");
    }

    async fn create_pvc(&self, name: &str) {
        let claim = from_value(json!({"metadata": {"name": name}, "spec": {"storageClassName": "later",
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}))
        .expect("valid");
        self.claims().create(&PostParams::default(), &claim).await.expect("created");
    }

    async fn create_with_claim(&self, name: &str, claim: &str) {
        let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]);
        self.create_with(name, "1", json!({"volumes": volumes})).await;
    }

    /// Marks the PVC as bound to `volume`, as the PV controller does.
    async fn complete_pvc_binding(&self, claim: &str, volume: &str) {
        let annotations = json!({"pv.kubernetes.io/bind-completed": "yes"});
        let patch =
            Patch::Merge(json!({"metadata": {"annotations": annotations}, "spec": {"volumeName": volume}}));
        self.claims().patch(claim, &PatchParams::default(), &patch).await.expect("bound");
    }
}

/// Waits until the named object satisfies a predicate.
async fn wait_for_object<K>(api: Api<K>, name: &str, predicate: impl Fn(&Value) -> bool)
where
    K: kube::Resource + Clone + Debug + DeserializeOwned + serde::Serialize + Send + 'static,
{
    let condition = |object: Option<&K>| {
        object.and_then(|object| serde_json::to_value(object).ok()).is_some_and(|object| predicate(&object))
    };
    let waiting = await_condition(api, name, condition);
    tokio::time::timeout(Duration::from_secs(30), waiting).await.expect("in time").expect("a watch");
}

#[tokio::test]
async fn volume_is_provisioned_for_selected_node_before_pod_binds() {
    let cluster = TestCluster::start().await;
    cluster.ready_node("n", "4").await;
    cluster.create_storage_class("csi.example.com").await;
    cluster.create_pvc("data").await;
    cluster.create_with_claim("p", "data").await;
    let selected =
        |claim: &Value| claim["metadata"]["annotations"]["volume.kubernetes.io/selected-node"] == "n";
    wait_for_object(cluster.claims(), "data", selected).await;
    let pod = cluster.pods().get("p").await.expect("it is there");
    assert_eq!(node_of(&pod), None, "its volume is not there yet");
    cluster.complete_pvc_binding("data", "made").await;
    assert_eq!(node_of(&cluster.wait_until_bound("p").await), Some("n"));
    cluster.stop().await;
}

#[tokio::test]
async fn static_pv_is_prebound_and_pod_follows_its_node_affinity() {
    let cluster = TestCluster::start().await;
    for name in ["n1", "n2"] {
        cluster.ready_node(name, "4").await;
    }
    cluster.create_storage_class("kubernetes.io/no-provisioner").await;
    cluster.create_pvc("data").await;
    cluster.create_with_claim("p", "data").await;
    let no_volume = "node(s) didn't find available persistent volumes to bind";
    cluster
        .wait_for_pod("p", |pod| {
            scheduled_condition(pod)
                .is_some_and(|c| c.message.as_deref().unwrap_or_default().contains(no_volume))
        })
        .await;
    let affinity = json!({"required": {"nodeSelectorTerms": [{"matchFields": [], "matchExpressions": [
        {"key": "example.com/disk", "operator": "Exists"}]}]}});
    let labels = Patch::Merge(json!({"metadata": {"labels": {"example.com/disk": "yes"}}}));
    let nodes: Api<k8s_openapi::api::core::v1::Node> = Api::all(cluster.client.clone());
    nodes.patch("n2", &PatchParams::default(), &labels).await.expect("labelled");
    let volume: PersistentVolume = from_value(json!({"metadata": {"name": "disk"}, "spec": {"storageClassName": "later",
        "capacity": {"storage": "2Gi"}, "accessModes": ["ReadWriteOnce"], "nodeAffinity": affinity, "local": {"path": "/disk"}}}))
    .expect("valid");
    cluster.volumes().create(&PostParams::default(), &volume).await.expect("created");
    let available = Patch::Merge(json!({"status": {"phase": "Available"}}));
    cluster.volumes().patch_status("disk", &PatchParams::default(), &available).await.expect("available");
    wait_for_object(cluster.volumes(), "disk", |volume| volume["spec"]["claimRef"]["name"] == "data").await;
    cluster.complete_pvc_binding("data", "disk").await;
    assert_eq!(node_of(&cluster.wait_until_bound("p").await), Some("n2"));
    cluster.stop().await;
}

/// Runs the `VolumeBinding` PreBind with a copy of a PVC from before `change`, and returns its error.
async fn pre_bind_after(change: Value) -> String {
    let cluster = TestCluster::start().await;
    cluster.create_pvc("data").await;
    let mut storage = Storage::default();
    storage.upsert_claim(cluster.claims().get("data").await.expect("it is there"));
    cluster.claims().patch("data", &PatchParams::default(), &Patch::Merge(change)).await.expect("patched");
    let plan = PodVolumeBindings {
        provisions: parsed_claim(&storage, "default/data").cloned().into_iter().collect(),
        bindings: Vec::new(),
    };
    let pod = kube_sched::testing::pod("p", json!({}));
    let binding = Binding { pod: &pod, node: "n", volumes: Some(&plan), devices: None };
    let plugin = VolumeBinding::from_args(&json!({"bindTimeoutSeconds": 0})).expect("valid");
    let error = plugin.pre_bind(&cluster.client, &binding).await.expect_err("nothing provisions the volume");
    cluster.stop().await;
    error.to_string()
}

#[tokio::test]
async fn selecting_node_survives_unrelated_pvc_updates() {
    let selected =
        |node: &str| json!({"metadata": {"annotations": {"volume.kubernetes.io/selected-node": node}}});
    let waited = "binding volumes: context deadline exceeded";
    let conflict = "conflict on default/data";
    for (change, expected) in [
        (json!({"metadata": {"labels": {"a": "b"}}}), waited),
        (selected("n"), waited),
        (selected("other"), conflict),
        (json!({"spec": {"volumeName": "elsewhere"}}), conflict),
    ] {
        assert_eq!(pre_bind_after(change.clone()).await, expected, "{change}");
    }
}
