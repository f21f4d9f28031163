//! Measures the memory per cached pod in the controller manager. This is a separate test binary because it
//! measures the process's RSS.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

use bytes::Bytes;
use http_body_util::Full;
use k8s_openapi::api::core::v1::Pod;
use kube::client::Body;
use kube_ctrl::runner::{Action, Informer, Informers, Key, Plan, Reconcile, Wiring};
use kube_ctrl::{Config, ControllerManager, Result};
use serde_json::{Value, json};
use std::convert::Infallible;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

const PODS: usize = 20_000;

/// Builds a pod as a Deployment creates it and a kubelet reports it, including `managedFields`.
fn pod(number: usize) -> Value {
    let name = format!("web-7d4b9c6f5d-{number:05}");
    let field = |names: &[&str]| {
        names.iter().map(|name| (format!("f:{name}"), json!({}))).collect::<serde_json::Map<_, _>>()
    };
    let container = json!({"f:containers": {"k:{\"name\":\"web\"}": field(&["name", "image", "ports", "env", "resources", "imagePullPolicy"])}});
    let conditions = json!({"f:conditions": {"k:{\"type\":\"Ready\"}": field(&["type", "status", "lastProbeTime", "lastTransitionTime"])}});
    let managed_fields_entry = |manager: &str, fields: Value| {
        json!({"manager": manager, "operation": "Update", "apiVersion": "v1",
        "time": "2026-01-01T00:00:00Z", "fieldsType": "FieldsV1", "fieldsV1": fields})
    };
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web-7d4b9c6f5d", "uid": "9d2d6b2e-0f0e-4b0c-8d59-4f3f2c3f8f11", "controller": true});
    let token = json!({"name": "kube-api-access", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}, {"configMap": {"name": "kube-root-ca.crt"}}]}});
    let since = "2026-01-01T00:00:00Z";
    let condition = |type_: &str| json!({"type": type_, "status": "True", "lastTransitionTime": since});
    json!({
        "metadata": {"name": name, "namespace": "shop", "uid": format!("3f1c7a52-6d1b-4b8e-9c51-{number:012}"), "resourceVersion": "9",
            "creationTimestamp": since, "generateName": "web-7d4b9c6f5d-", "labels": {"app": "web", "pod-template-hash": "7d4b9c6f5d"},
            "ownerReferences": [owner], "managedFields": [managed_fields_entry("kube-controller-manager", json!({"f:spec": container})), managed_fields_entry("kubelet", json!({"f:status": conditions}))]},
        "spec": {"nodeName": "node-7", "restartPolicy": "Always", "dnsPolicy": "ClusterFirst", "schedulerName": "default-scheduler", "serviceAccountName": "default",
            "containers": [{"name": "web", "image": "registry.example.com/shop/web:1.4.2", "ports": [{"containerPort": 8080, "protocol": "TCP"}],
                "env": [{"name": "LEVEL", "value": "info"}], "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}},
                "readinessProbe": {"httpGet": {"path": "/ready", "port": 8080}},
                "volumeMounts": [{"name": "kube-api-access", "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount", "readOnly": true}]}],
            "tolerations": [{"key": "node.kubernetes.io/not-ready", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300},
                {"key": "node.kubernetes.io/unreachable", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}],
            "volumes": [token]},
        "status": {"phase": "Running", "podIP": "10.0.0.7", "podIPs": [{"ip": "10.0.0.7"}], "hostIP": "192.0.2.7", "startTime": since,
            "conditions": (["PodScheduled", "Initialized", "ContainersReady", "Ready"].map(condition)),
            "containerStatuses": [{"name": "web", "ready": true, "restartCount": 0, "image": "registry.example.com/shop/web:1.4.2",
                "imageID": "sha256:4bcff63911fcb4448bd4fdacec207030997caf25e9bea4045fa6c8c44de311d1", "state": {"running": {"startedAt": since}}}]},
    })
}

/// Returns one page of the pod list, or an empty list for any other resource.
fn page(uri: &http::Uri) -> Value {
    if uri.path() != "/api/v1/pods" {
        return json!({"metadata": {"resourceVersion": "9"}, "items": []});
    }
    let params = uri.query().unwrap_or_default().split('&');
    let begin: usize = params
        .filter_map(|param| param.strip_prefix("continue="))
        .find_map(|at| at.parse().ok())
        .unwrap_or(0);
    let end = begin + 500;
    let next = (begin + 500 < PODS).then(|| (begin + 500).to_string());
    json!({"metadata": {"resourceVersion": "9", "continue": next}, "items": (begin..end).map(pod).collect::<Vec<_>>()})
}

fn client() -> kube::Client {
    let service = tower::service_fn(|request: http::Request<Body>| async move {
        if request.uri().query().is_some_and(|query| query.contains("watch=")) {
            return std::future::pending().await;
        }
        Ok::<_, Infallible>(http::Response::new(Full::new(Bytes::from(page(request.uri()).to_string()))))
    });
    kube::Client::new(service, "default")
}

/// Returns the resident set size of this process, in bytes.
fn resident_bytes() -> usize {
    let text = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
}

/// A no-op controller that makes the manager cache full pods.
struct FullPodCachingController(#[expect(dead_code, reason = "to ask for it is enough")] Informer<Pod>);

impl Reconcile for FullPodCachingController {
    type View = ();

    fn name(&self) -> &'static str {
        "guest"
    }

    fn wire(&self, _: &Wiring) {}

    async fn observe(&self, _: &Key) -> Result<Option<()>> {
        Ok(None)
    }

    fn plan(&self, (): &(), _: jiff::Timestamp) -> Plan {
        Plan::of(Vec::<Action>::new())
    }
}

/// Returns the RSS growth per pod, in bytes, once a manager has cached all pods.
async fn bytes_per_pod(full_pods: bool) -> usize {
    let before = resident_bytes();
    let config = Config { controllers: vec!["pod-garbage-collector-controller".into()], ..Config::default() };
    let mut manager = ControllerManager::new(client(), config);
    if full_pods {
        manager = manager.with(|informers: &Arc<Informers>| FullPodCachingController(informers.get()));
    }
    let mut ready = manager.ready();
    let shutdown = CancellationToken::new();
    let running = tokio::spawn(manager.run(shutdown.clone()));
    ready.wait_for(|ready| *ready).await.unwrap();
    let cost = resident_bytes().saturating_sub(before) / PODS;
    shutdown.cancel();
    running.await.unwrap().unwrap();
    cost
}

#[tokio::test]
#[ignore = "slow without optimization; .ci/long runs it"]
async fn cached_pod_uses_less_than_six_kilobytes() {
    // The allocator reuses freed memory, so the pods with stripped fields must be measured before the full pods.
    let lean = bytes_per_pod(false).await;
    let whole = bytes_per_pod(true).await;
    assert!(lean < 6_000, "{lean} bytes for a pod, {whole} more for a whole one");
}
