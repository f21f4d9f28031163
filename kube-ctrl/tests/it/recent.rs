//! What came after Kubernetes 1.35.

use super::cluster::{Cluster, Server};
use super::migration::{call, items};
use super::trouble::{rest, survive};
use super::{survivors, workloads};
use futures::FutureExt;
use http::Method;
use k8s_openapi::ByteString;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use serde_json::{Value, json};
use std::sync::LazyLock;
use std::time::Duration;

pub(crate) const PUBLISHER: &str = "kube-apiserver-serving-clustertrustbundle-publisher-controller";
pub(crate) const TRUST: &[&str] = &[PUBLISHER, "podcertificaterequest-cleaner-controller"];
pub(crate) const DEVICES: &[&str] = &["device-taint-eviction-controller"];
pub(crate) static ROOT_CA: LazyLock<String> = LazyLock::new(authority);

const BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
const REQUESTS: &str = "/apis/certificates.k8s.io/v1/namespaces/default/podcertificaterequests";
const RULES: &str = "/apis/resource.k8s.io/v1/devicetaintrules";
const CLAIMS: &str = "/apis/resource.k8s.io/v1/namespaces/default/resourceclaims";
const VOLUME_CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const PODS: &str = "/api/v1/namespaces/default/pods";

fn authority() -> String {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()).unwrap().pem()
}

async fn post(cluster: &Cluster, path: &str, name: &str, spec: Value) -> Value {
    call(cluster, Method::POST, path, json!({"metadata": {"name": name}, "spec": spec})).await.unwrap()
}

/// One field of each object.
async fn column(cluster: &Cluster, path: &str, pointer: &str) -> Vec<Value> {
    let all = items(cluster, path).await.unwrap();
    all.iter().map(|one| one.pointer(pointer).cloned().unwrap_or_default()).collect()
}

async fn becomes(cluster: &Cluster, path: &str, pointer: &str, wanted: Value) {
    let what = format!("{path} {pointer} {wanted}");
    cluster.until(&what, || async { json!(column(cluster, path, pointer).await) == wanted }).await;
}

fn pod(more: &Value) -> Value {
    let mut spec = json!({"nodeName": "node-1", "containers": [{"name": "c", "image": "i"}]});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    spec
}

async fn keep_trust(cluster: &Cluster) -> String {
    let spec = json!({"signerName": "kubernetes.io/kube-apiserver-serving", "trustBundle": authority()});
    post(cluster, BUNDLES, "kubernetes.io:kube-apiserver-serving:old", spec).await;
    becomes(cluster, BUNDLES, "/spec/trustBundle", json!([*ROOT_CA])).await;

    let stub = CertificateParams::default()
        .serialize_request(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
        .unwrap();
    let spec = json!({"signerName": "example.com/pods", "stubPKCS10Request": ByteString(stub.der().to_vec()),
        "podName": "p", "podUID": "1", "nodeName": "n", "nodeUID": "2", "serviceAccountName": "s", "serviceAccountUID": "3"});
    post(cluster, REQUESTS, "r", spec).await;
    tokio::time::sleep(Duration::from_secs(14 * 60)).await;
    assert_eq!(column(cluster, REQUESTS, "/metadata/name").await, ["r"]);
    becomes(cluster, REQUESTS, "", json!([])).await;
    format!("{:?}", column(cluster, BUNDLES, "/metadata/name").await)
}

/// Two pods have a device each, and a rule taints one of these.
async fn evict(cluster: &Cluster) -> String {
    for name in ["a", "b"] {
        let requests = json!([{"name": "r", "exactly": {"deviceClassName": "gpu"}}]);
        post(cluster, CLAIMS, name, json!({"devices": {"requests": requests}})).await;
        let spec = pod(&json!({"resourceClaims": [{"name": "c", "resourceClaimName": name}]}));
        let uid = post(cluster, PODS, name, spec).await["metadata"]["uid"].clone();
        let results = json!([{"request": "r", "driver": "example.com", "pool": "p", "device": name}]);
        let users = json!([{"resource": "pods", "name": name, "uid": uid}]);
        let status =
            json!({"status": {"allocation": {"devices": {"results": results}}, "reservedFor": users}});
        call(cluster, Method::PATCH, &format!("{CLAIMS}/{name}/status"), status).await.unwrap();
    }
    let spec = json!({"deviceSelector": {"device": "a"}, "taint": {"key": "broken", "effect": "None"}});
    post(cluster, RULES, "r", spec).await;
    becomes(cluster, RULES, "/status/conditions/0/reason", json!(["NoEffect"])).await;
    assert_eq!(column(cluster, PODS, "/metadata/deletionTimestamp").await, [Value::Null, Value::Null]);
    let evicting = json!({"spec": {"taint": {"effect": "NoExecute"}}});
    call(cluster, Method::PATCH, &format!("{RULES}/r"), evicting).await.unwrap();
    becomes(cluster, RULES, "/status/conditions/0/reason", json!(["Completed"])).await;
    becomes(cluster, PODS, "/metadata/name", json!(["b"])).await;
    rest().await;
    format!("{:?}", column(cluster, PODS, "/metadata/name").await)
}

#[tokio::test(start_paused = true)]
async fn trust_survives() {
    survive(Server::Recent, TRUST, |cluster| async move { keep_trust(&cluster).await }.boxed()).await;
}

#[tokio::test(start_paused = true)]
async fn evictions_from_devices_survive() {
    survive(Server::Recent, DEVICES, |cluster| async move { evict(&cluster).await }.boxed()).await;
}

#[tokio::test(start_paused = true)]
async fn the_default_roles_suffice() {
    let cluster = Cluster::start(Server::Recent, &[TRUST, DEVICES].concat()).await;
    keep_trust(&cluster).await;
    cluster.run_pods();
    evict(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn a_claim_says_whether_it_is_unused_from_1_37_on() {
    for (server, [idle, busy]) in
        [(Server::Real, [None, None]), (Server::Recent, [Some("True"), Some("False")])]
    {
        let cluster = Cluster::start(server, &["persistentvolumeclaim-protection-controller"]).await;
        let says = async |status: Option<&str>| {
            rest().await;
            assert_eq!(column(&cluster, VOLUME_CLAIMS, "/status/conditions/0/status").await, [json!(status)]);
        };
        call(&cluster, Method::POST, VOLUME_CLAIMS, survivors::claim("data", "disk", "1Gi")).await.unwrap();
        says(idle).await;
        let volumes = json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]});
        post(&cluster, PODS, "p", pod(&volumes)).await;
        says(busy).await;
        let over = json!({"status": {"phase": "Succeeded"}});
        call(&cluster, Method::PATCH, &format!("{PODS}/p/status"), over).await.unwrap();
        says(idle).await;
    }
}

#[tokio::test(start_paused = true)]
async fn pods_get_the_fields_that_the_compiled_types_lack() {
    let cluster = Cluster::start(Server::Fake, &["*"]).await;
    let mut web = workloads::web(1);
    web["spec"]["template"]["spec"]["novelty"] = json!({"name": "w"});
    web["spec"]["template"]["spec"]["containers"][0]["novelty"] = json!(1);
    call(&cluster, Method::POST, "/apis/apps/v1/namespaces/default/deployments", web).await.unwrap();
    rest().await;
    assert_eq!(column(&cluster, PODS, "/spec/novelty/name").await, ["w"]);
    assert_eq!(column(&cluster, PODS, "/spec/containers/0/novelty").await, [1]);
    assert_eq!(column(&cluster, PODS, "/metadata/annotations").await, [Value::Null]);
    let sets = "/apis/apps/v1/namespaces/default/replicasets";
    assert_eq!(column(&cluster, sets, "/spec/template/spec/novelty/name").await, ["w"]);
}
