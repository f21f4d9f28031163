//! Tests for features added after Kubernetes 1.35.

use super::cluster::{ApiServerVariant, TestCluster};
use super::faults::{assert_converges_under_faults, settle};
use super::migration::{list_items, send_json};
use super::{survivors, workloads};
use futures::FutureExt;
use http::Method;
use k8s_openapi::ByteString;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value, json};
use std::sync::LazyLock;
use std::time::Duration;

pub(crate) const TRUST_BUNDLE_PUBLISHER: &str =
    "kube-apiserver-serving-clustertrustbundle-publisher-controller";
pub(crate) const TRUST_CONTROLLERS: &[&str] =
    &[TRUST_BUNDLE_PUBLISHER, "podcertificaterequest-cleaner-controller"];
pub(crate) const DEVICE_CONTROLLERS: &[&str] = &["device-taint-eviction-controller"];
pub(crate) static ROOT_CA: LazyLock<String> = LazyLock::new(self_signed_ca_pem);

const BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests";
const RULES: &str = "/apis/resource.k8s.io/v1/devicetaintrules";
const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const VOLUME_CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const PODS: &str = "/api/v1/namespaces/default/pods";

fn self_signed_ca_pem() -> String {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().pem()
}

async fn post(cluster: &TestCluster, path: &str, name: &str, spec: Value) -> Value {
    send_json(cluster, Method::POST, path, json!({"metadata": {"name": name}, "spec": spec})).await.unwrap()
}

/// Lists the objects at `path` and returns each object's value at a JSON pointer.
async fn field_values(cluster: &TestCluster, path: &str, pointer: &str) -> Vec<Value> {
    let all = list_items(cluster, path).await.unwrap();
    all.iter().map(|one| one.pointer(pointer).cloned().unwrap_or_default()).collect()
}

async fn wait_for_values(cluster: &TestCluster, path: &str, pointer: &str, expected: Value) {
    let description = format!("{path} {pointer} {expected}");
    cluster
        .wait_until(&description, || async { json!(field_values(cluster, path, pointer).await) == expected })
        .await;
}

fn pod(more: &Value) -> Value {
    let mut spec = json!({"nodeName": "node-1", "containers": [{"name": "c", "image": "i"}]});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    spec
}

async fn trust_bundle_scenario(cluster: &TestCluster) -> String {
    let spec =
        json!({"signerName": "kubernetes.io/kube-apiserver-serving", "trustBundle": self_signed_ca_pem()});
    post(cluster, BUNDLES, "kubernetes.io:kube-apiserver-serving:old", spec).await;
    wait_for_values(cluster, BUNDLES, "/spec/trustBundle", json!([*ROOT_CA])).await;

    let stub = CertificateParams::default()
        .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
        .unwrap();
    let spec = json!({"signerName": "example.com/pods", "stubPKCS10Request": ByteString(stub.der().to_vec()),
        "podName": "p", "podUID": "1", "nodeName": "n", "nodeUID": "2", "serviceAccountName": "s", "serviceAccountUID": "3"});
    post(cluster, REQUESTS, "r", spec).await;
    tokio::time::sleep(Duration::from_secs(14 * 60)).await;
    assert_eq!(field_values(cluster, REQUESTS, "/metadata/name").await, ["r"]);
    wait_for_values(cluster, REQUESTS, "", json!([])).await;
    format!("{:?}", field_values(cluster, BUNDLES, "/metadata/name").await)
}

/// Allocates a device to each of two pods, taints one device with a DeviceTaintRule, and waits for the eviction.
async fn device_eviction_scenario(cluster: &TestCluster) -> String {
    for name in ["a", "b"] {
        let requests = json!([{"name": "r", "exactly": {"deviceClassName": "gpu"}}]);
        post(cluster, CLAIMS, name, json!({"devices": {"requests": requests}})).await;
        let spec = pod(&json!({"resourceClaims": [{"name": "c", "resourceClaimName": name}]}));
        let uid = post(cluster, PODS, name, spec).await["metadata"]["uid"].clone();
        let results = json!([{"request": "r", "driver": "example.com", "pool": "p", "device": name}]);
        let users = json!([{"resource": "pods", "name": name, "uid": uid}]);
        let status =
            json!({"status": {"allocation": {"devices": {"results": results}}, "reservedFor": users}});
        send_json(cluster, Method::PATCH, &format!("{CLAIMS}/{name}/status"), status).await.unwrap();
    }
    let spec = json!({"deviceSelector": {"device": "a"}, "taint": {"key": "broken", "effect": "None"}});
    post(cluster, RULES, "r", spec).await;
    wait_for_values(cluster, RULES, "/status/conditions/0/reason", json!(["NoEffect"])).await;
    assert_eq!(field_values(cluster, PODS, "/metadata/deletionTimestamp").await, [Value::Null, Value::Null]);
    let evicting = json!({"spec": {"taint": {"effect": "NoExecute"}}});
    send_json(cluster, Method::PATCH, &format!("{RULES}/r"), evicting).await.unwrap();
    wait_for_values(cluster, RULES, "/status/conditions/0/reason", json!(["Completed"])).await;
    wait_for_values(cluster, PODS, "/metadata/name", json!(["b"])).await;
    settle().await;
    format!("{:?}", field_values(cluster, PODS, "/metadata/name").await)
}

#[tokio::test(start_paused = true)]
async fn trust_bundle_controllers_converge_under_fault_injection() {
    assert_converges_under_faults(ApiServerVariant::Recent, TRUST_CONTROLLERS, |cluster| {
        async move { trust_bundle_scenario(&cluster).await }.boxed()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn device_taint_eviction_converges_under_fault_injection() {
    assert_converges_under_faults(ApiServerVariant::Recent, DEVICE_CONTROLLERS, |cluster| {
        async move { device_eviction_scenario(&cluster).await }.boxed()
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn default_rbac_roles_cover_controllers_of_1_37() {
    let cluster =
        TestCluster::start(ApiServerVariant::Recent, &[TRUST_CONTROLLERS, DEVICE_CONTROLLERS].concat()).await;
    trust_bundle_scenario(&cluster).await;
    cluster.run_pods();
    device_eviction_scenario(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn pvc_unused_condition_is_set_only_from_1_37() {
    for (server, [idle, busy]) in
        [(ApiServerVariant::Real, [None, None]), (ApiServerVariant::Recent, [Some("True"), Some("False")])]
    {
        let cluster = TestCluster::start(server, &["persistentvolumeclaim-protection-controller"]).await;
        let assert_condition = async |status: Option<&str>| {
            settle().await;
            assert_eq!(
                field_values(&cluster, VOLUME_CLAIMS, "/status/conditions/0/status").await,
                [json!(status)]
            );
        };
        send_json(&cluster, Method::POST, VOLUME_CLAIMS, survivors::claim("data", "disk", "1Gi"))
            .await
            .unwrap();
        assert_condition(idle).await;
        let volumes = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]});
        post(&cluster, PODS, "p", pod(&volumes)).await;
        assert_condition(busy).await;
        let succeeded = json!({"status": {"phase": "Succeeded"}});
        send_json(&cluster, Method::PATCH, &format!("{PODS}/p/status"), succeeded).await.unwrap();
        assert_condition(idle).await;
    }
}

#[tokio::test(start_paused = true)]
async fn deployment_propagates_unknown_template_fields_to_pods() {
    let cluster = TestCluster::start(ApiServerVariant::Fake, &["*"]).await;
    let mut web = workloads::web_deployment(1);
    web["spec"]["template"]["spec"]["novelty"] = json!({"name": "w"});
    web["spec"]["template"]["spec"]["containers"][0]["novelty"] = json!(1);
    send_json(&cluster, Method::POST, "/apis/apps/v1/namespaces/default/deployments", web).await.unwrap();
    settle().await;
    assert_eq!(field_values(&cluster, PODS, "/spec/novelty/name").await, ["w"]);
    assert_eq!(field_values(&cluster, PODS, "/spec/containers/0/novelty").await, [1]);
    assert_eq!(field_values(&cluster, PODS, "/metadata/annotations").await, [Value::Null]);
    let sets = "/apis/apps/v1/namespaces/default/replicasets";
    assert_eq!(field_values(&cluster, sets, "/spec/template/spec/novelty/name").await, ["w"]);
}
