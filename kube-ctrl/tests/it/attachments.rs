//! Tests CSI volume attachment, VolumeAttributesClass protection and admission policy status against the real
//! API server.

use super::cluster::{ApiServerVariant, TestCluster, from};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment, VolumeAttributesClass};
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, PostParams};
use serde_json::{Value, json};

const CONTROLLERS: [&str; 5] = [
    "persistentvolume-binder-controller",
    "persistentvolumeclaim-protection-controller",
    "persistentvolume-attach-detach-controller",
    "volumeattributesclass-protection-controller",
    "validatingadmissionpolicy-status-controller",
];

async fn attachments(cluster: &TestCluster) -> Vec<VolumeAttachment> {
    Api::all(cluster.client.clone()).list(&ListParams::default()).await.unwrap().items
}

/// Creates a PV of a CSI driver, a PVC bound to it, and a pod on `node-1` that uses the PVC.
async fn pod_with_volume(cluster: &TestCluster, name: &str, driver: &str) {
    let volumes: Api<PersistentVolume> = Api::all(cluster.client.clone());
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "", "capacity": {"storage": "1Gi"},
        "claimRef": {"namespace": "default", "name": name}, "csi": {"driver": driver, "volumeHandle": name}});
    let volume = from(json!({"metadata": {"name": name}, "spec": spec}));
    volumes.create(&PostParams::default(), &volume).await.unwrap();
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "", "volumeName": name,
        "resources": {"requests": {"storage": "1Gi"}}});
    cluster.create::<PersistentVolumeClaim>(json!({"metadata": {"name": name}, "spec": spec})).await;
    let volumes = json!([{"name": "v", "persistentVolumeClaim": {"claimName": name}}]);
    let spec = json!({"nodeName": "node-1", "containers": [{"name": "c", "image": "i"}], "volumes": volumes});
    cluster.create::<Pod>(json!({"metadata": {"name": name}, "spec": spec})).await;
}

async fn attached_to(cluster: &TestCluster) -> Value {
    let node = Api::<Node>::all(cluster.client.clone()).get("node-1").await.unwrap();
    json!(node.status.unwrap().volumes_attached)
}

#[tokio::test(start_paused = true)]
async fn csi_volume_attaches_for_pod_and_detaches_after_deletion() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &CONTROLLERS).await;
    cluster.create_node("node-1").await;
    let nodes: Api<Node> = Api::all(cluster.client.clone());
    let managed = json!({"metadata": {"annotations": {"volumes.kubernetes.io/controller-managed-attach-detach": "true"}}});
    nodes.patch("node-1", &PatchParams::default(), &Patch::Merge(managed)).await.unwrap();
    let drivers: Api<CSIDriver> = Api::all(cluster.client.clone());
    let plain = from(json!({"metadata": {"name": "plain"}, "spec": {"attachRequired": false}}));
    drivers.create(&PostParams::default(), &plain).await.unwrap();
    pod_with_volume(&cluster, "share", "plain").await;
    pod_with_volume(&cluster, "disk", "disk.example.com").await;
    cluster.wait_until("an attachment", || async { !attachments(&cluster).await.is_empty() }).await;
    let attachment = attachments(&cluster).await.remove(0);
    assert_eq!(attachment.spec.attacher, "disk.example.com");
    assert_eq!(attachment.spec.source.persistent_volume_name.as_deref(), Some("disk"));

    let name = attachment.metadata.name.as_deref().unwrap();
    let all: Api<VolumeAttachment> = Api::all(cluster.client.clone());
    let done = json!({"status": {"attached": true}});
    all.patch_status(name, &PatchParams::default(), &Patch::Merge(done)).await.unwrap();
    let expected = json!([{"devicePath": "", "name": "kubernetes.io/csi/disk.example.com^disk"}]);
    cluster.wait_until("the node knows", || async { attached_to(&cluster).await == expected }).await;
    let expected_event =
        "SuccessfulAttachVolume AttachVolume.Attach succeeded for volume \"disk\" ".to_owned();
    cluster.wait_until("an event", || async { cluster.events().await.contains(&expected_event) }).await;
    assert_eq!(attachments(&cluster).await.len(), 1, "the other driver needs none");

    let now = DeleteParams::default().grace_period(0);
    cluster.api::<Pod>().delete("disk", &now).await.unwrap();
    cluster.wait_until("detached", || async { attachments(&cluster).await.is_empty() }).await;
    assert!(matches!(attached_to(&cluster).await, Value::Null | Value::Array(_)));
}

#[tokio::test(start_paused = true)]
async fn volume_attributes_class_is_protected_while_pvc_uses_it() {
    let cluster = TestCluster::start(ApiServerVariant::Real, &CONTROLLERS).await;
    let classes: Api<VolumeAttributesClass> = Api::all(cluster.client.clone());
    let class =
        json!({"metadata": {"name": "fast"}, "driverName": "disk.example.com", "parameters": {"iops": "9"}});
    classes.create(&PostParams::default(), &from(class)).await.unwrap();
    let is_protected = || async {
        classes
            .get("fast")
            .await
            .unwrap()
            .metadata
            .finalizers
            .is_some_and(|finalizers| !finalizers.is_empty())
    };
    cluster.wait_until("protected", is_protected).await;
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "none", "volumeAttributesClassName": "fast",
        "resources": {"requests": {"storage": "1Gi"}}});
    cluster.create::<PersistentVolumeClaim>(json!({"metadata": {"name": "c"}, "spec": spec})).await;
    classes.delete("fast", &DeleteParams::default()).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(60)).await;
    assert!(classes.get_opt("fast").await.unwrap().is_some());
    cluster.api::<PersistentVolumeClaim>().delete("c", &DeleteParams::default()).await.unwrap();
    cluster.wait_until("gone", || async { classes.get_opt("fast").await.unwrap().is_none() }).await;
}

#[tokio::test(start_paused = true)]
async fn admission_policy_status_reports_type_check_warnings() {
    use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicy;
    let cluster = TestCluster::start(ApiServerVariant::Real, &CONTROLLERS).await;
    let policies: Api<ValidatingAdmissionPolicy> = Api::all(cluster.client.clone());
    let rule = json!({"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["*"], "resources": ["deployments"]});
    let checked = async |name: &str, expression: &str| {
        let spec = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": expression}]});
        let policy = from(json!({"metadata": {"name": name}, "spec": spec}));
        policies.create(&PostParams::default(), &policy).await.unwrap();
        let status =
            async || policies.get(name).await.unwrap().status.and_then(|status| status.type_checking);
        cluster.wait_until("checked", || async { status().await.is_some() }).await;
        status().await.unwrap().expression_warnings.unwrap_or_default()
    };
    assert_eq!(checked("right", "object.spec.replicas > 1").await, []);
    let wrong = checked("wrong", "object.spec.replicas > '1'").await;
    let expected = "found no matching overload for '_>_' applied to '(int, string)'";
    assert!(wrong.len() == 1 && wrong[0].warning.contains(expected), "{wrong:?}");
}
