//! Tests resource metrics and HPA scaling on a simulated node: single-threaded, with paused time and no sockets.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler;
use kube::api::{Api, PostParams};
use kube::{Client, Resource};
use kube_api::node::{Connection, NodeConnector, Target};
use kube_api::{ApiServer, User};
use kube_cluster_compose::kubelets::{KubeletConnector, measurements};
use kube_ctrl::ControllerManager;
use kube_ctrl_metrics::MetricsServer;
use kube_node::runtime::fake::FakeRuntime;
use kube_node::server::AllowedClients;
use kube_node::{Clock, Kubelet, PodFilesMode};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

#[derive(Debug)]
struct FailingNodeConnector;

#[async_trait]
impl NodeConnector for FailingNodeConnector {
    async fn connect(&self, _: Target) -> std::io::Result<Box<dyn Connection>> {
        Err(std::io::Error::other("there is no such node"))
    }
}

/// Starts a cluster with one simulated node, the metrics server and the controllers that autoscaling needs.
async fn start_cluster(shutdown: &CancellationToken) -> Client {
    let kubelets = Arc::new(KubeletConnector::new(FailingNodeConnector));
    let metrics = MetricsServer::new(kube_ctrl_metrics::Config::default());
    let api = ApiServer::builder(Arc::new(kube_store::MemoryStore::new())).node_connector(kubelets.clone());
    let api = api.aggregated("metrics.k8s.io", "v1beta1", measurements(&metrics)).build().await.unwrap();
    let admin = Client::new(api.as_user(User::admin()), "default");
    let names = ["serviceaccount", "deployment", "replicaset", "horizontal-pod-autoscaler"];
    let controllers = names.map(|name| format!("{name}-controller")).to_vec();
    let config = kube_ctrl::Config { controllers, ..kube_ctrl::Config::default() };
    tokio::spawn(ControllerManager::new(admin.clone(), config).run(shutdown.clone()));
    let clock = Clock::system();
    let runtime = Arc::new(FakeRuntime::new(clock, vec!["10.1.0.0/24".parse().unwrap()]));
    let config = kube_node::Config {
        node_name: "n1".into(),
        files: PodFilesMode::Skip,
        node_ips: vec![[192, 0, 2, 1].into()],
        ..kube_node::Config::default()
    };
    let kubelet = Kubelet::new(admin.clone(), runtime, Vec::new(), clock, config).unwrap();
    kubelets.add("n1", kubelet.server(AllowedClients::default())).await;
    tokio::spawn(kubelet.run(shutdown.clone()));
    tokio::spawn(metrics.run(admin.clone(), shutdown.clone()));
    admin
}

async fn create<K>(client: &Client, object: Value)
where
    K: Resource<DynamicType = (), Scope = k8s_openapi::NamespaceResourceScope>,
    K: serde::de::DeserializeOwned + serde::Serialize + Clone + std::fmt::Debug,
{
    let api = Api::<K>::default_namespaced(client.clone());
    api.create(&PostParams::default(), &serde_json::from_value(object).unwrap()).await.unwrap();
}

async fn get(client: &Client, path: &str) -> Value {
    client.request(http::Request::get(path).body(Vec::new()).unwrap()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn hpa_scales_deployment_on_simulated_cpu_usage() {
    let shutdown = CancellationToken::new();
    let _stop = shutdown.clone().drop_guard();
    let client = start_cluster(&shutdown).await;
    let labels = json!({"app": "web"});
    let container = json!({"name": "c", "image": "web", "resources": {"requests": {"cpu": "100m"}}});
    let template = json!({
        "metadata": {"labels": labels, "annotations": {"kwok.x-k8s.io/usage-cpu": "180m"}},
        "spec": {"nodeName": "n1", "containers": [container]},
    });
    let spec = json!({"replicas": 1, "selector": {"matchLabels": labels}, "template": template});
    create::<Deployment>(&client, json!({"metadata": {"name": "web"}, "spec": spec})).await;
    let cpu = json!({"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 60}});
    let hpa = json!({
        "metadata": {"name": "web"},
        "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}, "maxReplicas": 3,
                 "metrics": [{"type": "Resource", "resource": cpu}]},
    });
    create::<HorizontalPodAutoscaler>(&client, hpa).await;
    let path = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers/web/status";
    let mut status = Value::Null;
    for _ in 0..300 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        status = get(&client, path).await["status"].take();
        if status["currentReplicas"] == 3 {
            break;
        }
    }
    assert_eq!(status["currentReplicas"], 3, "{status:#}");
    assert_eq!(status["currentMetrics"][0]["resource"]["current"]["averageUtilization"], 180, "{status:#}");
    tokio::time::sleep(Duration::from_secs(60)).await;
    let pods =
        get(&client, "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods?labelSelector=app%3Dweb").await;
    assert_eq!(pods["items"].as_array().map(Vec::len), Some(3), "{pods:#}");
    assert_eq!(pods["items"][0]["containers"][0]["usage"]["cpu"], "180m");
    let nodes = get(&client, "/apis/metrics.k8s.io/v1beta1/nodes").await;
    assert_eq!(nodes["items"][0]["usage"]["cpu"], "590m", "three pods, and a little for the node itself");
}
