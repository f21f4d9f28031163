use http::Request;
use kube_shared_telemetry::trace::testing::Collector;
use tower::ServiceExt;

use super::*;
use crate::{
    Settings,
    api::server::{AllowedClients, Peer},
};

fn config(collector: &Collector, rate: i32) -> Config {
    let tracing = json!({"endpoint": collector.config(rate).endpoint, "samplingRatePerMillion": rate});
    let file = json!({"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "tracing": tracing});
    let settings = Settings::from_yaml(&file.to_string()).unwrap();
    assert!(settings.ignored().is_empty());
    Config { files: PodFilesMode::Skip, ..settings.agent }
}

#[tokio::test]
async fn pod_syncs_are_traced_and_flushed_at_shutdown() {
    let cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().unwrap();
    let collector = Collector::start(&dir.path().join("otlp")).unwrap();
    let (stop, kubelet) = cluster.start_with(config(&collector, 1_000_000), Vec::new());
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    stop.cancel();
    kubelet.await.unwrap();
    let mut spans = collector.spans();
    spans.retain(|span| span.name == "syncPod" && span.attributes["k8s.pod.update_type"] == "create");
    let [span] = &spans[..] else { panic!("{:?}", collector.spans()) };
    let attributes = ["service.name", "host.name", "k8s.pod", "k8s.pod.uid"].map(|key| &span.attributes[key]);
    assert_eq!(attributes, ["kubelet", "n1", "default/web", "uid-web"]);
}

#[tokio::test]
async fn only_authorized_requests_continue_their_trace() {
    let cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().unwrap();
    let collector = Collector::start(&dir.path().join("otlp")).unwrap();
    let runtime = Arc::new(cluster.runtime.clone());
    let config = config(&collector, 0);
    let kubelet = Kubelet::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config).unwrap();
    let admin = Peer { user: "admin".to_owned(), groups: vec!["system:masters".to_owned()] };
    for (trace, peer) in [(1, None), (2, Some(admin))] {
        let request = Request::get("/containerLogs/n/p/c")
            .header("traceparent", format!("00-{trace:032}-{:016}-01", 1));
        let mut request = request.body(http_body_util::Empty::<bytes::Bytes>::new()).unwrap();
        if let Some(peer) = peer {
            request.extensions_mut().insert(peer);
        }
        kubelet.server(AllowedClients::default()).oneshot(request).await.unwrap();
    }
    kubelet.tracer.flush().await;
    let spans = Vec::from_iter(collector.spans().into_iter().map(|span| (span.name, span.trace_id)));
    assert_eq!(
        spans,
        [("/containerLogs/{podNamespace}/{podID}/{containerName}".to_owned(), format!("{:032}", 2))]
    );
}
