use super::{GaugeSource, MetricSample, Metrics};
use crate::runner::{Key, Queue};
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use std::sync::Arc;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn workqueue_metrics_use_upstream_names() {
    let metrics = Metrics::default();
    let mut registry = Registry::default();
    metrics.register(&mut registry);
    let queue = Arc::new(Queue::with_metrics(9, metrics.queue_metrics("deployment")));
    queue.register_metrics("deployment", &metrics);
    for name in ["a", "b", "b"] {
        queue.add(Key::new("ns", name));
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let first = queue.next().await.unwrap();
    tokio::time::sleep(Duration::from_secs(3)).await;
    queue.add_rate_limited(first);
    let mut text = String::new();
    encode(&mut text, &registry).unwrap();
    for line in [
        "workqueue_adds_total{name=\"deployment\"} 2",
        "workqueue_retries_total{name=\"deployment\"} 1",
        "workqueue_depth{name=\"deployment\"} 1",
        "workqueue_queue_duration_seconds_sum{name=\"deployment\"} 2.0",
        "workqueue_unfinished_work_seconds{name=\"deployment\"} 3.0",
        "workqueue_longest_running_processor_seconds{name=\"deployment\"} 3.0",
    ] {
        assert!(text.contains(line), "{line}\n{text}");
    }
}

#[test]
fn controller_metrics_use_upstream_names() {
    let metrics = Metrics::default();
    let mut registry = Registry::default();
    metrics.register(&mut registry);
    let code = [("code", "200")];
    metrics.record(MetricSample::one("root_ca_cert_publisher_sync", code));
    metrics.record(MetricSample::of("root_ca_cert_publisher_sync_duration_seconds", code, 0.003));
    metrics.record(MetricSample::of("endpoint_slice_controller_changes", [("operation", "create")], 2.0));
    metrics.record(MetricSample::one("unheard_of", []));
    let mut text = String::new();
    encode(&mut text, &registry).unwrap();
    for line in [
        "root_ca_cert_publisher_sync_total{code=\"200\"} 1",
        "root_ca_cert_publisher_sync_duration_seconds_bucket{le=\"0.004\",code=\"200\"} 1",
        "endpoint_slice_controller_changes{operation=\"create\"} 2.0",
    ] {
        assert!(text.lines().any(|known| known == line), "{line}: {text}");
    }
}

struct ConstantGaugeSource;

impl GaugeSource for ConstantGaugeSource {
    fn measure(&self) -> Vec<MetricSample> {
        let networks =
            |cidr| MetricSample::of("node_ipam_controller_cirdset_max_cidrs", [("clusterCIDR", cidr)], 256.0);
        vec![networks("10.0.0.0/16"), networks("10.1.0.0/16")]
    }
}

#[test]
fn gauge_source_is_scraped_until_dropped() {
    let metrics = Metrics::default();
    let mut registry = Registry::default();
    let source = Arc::new(ConstantGaugeSource);
    metrics.register(&mut registry);
    metrics.register_gauge_source(Arc::<ConstantGaugeSource>::downgrade(&source));
    let read = || {
        let mut text = String::new();
        encode(&mut text, &registry).unwrap();
        text.lines().filter(|line| line.contains("cirdset")).map(str::to_owned).collect::<Vec<_>>()
    };
    let expected = [
        "# HELP node_ipam_controller_cirdset_max_cidrs Maximum number of CIDRs that can be allocated.",
        "# TYPE node_ipam_controller_cirdset_max_cidrs gauge",
        "node_ipam_controller_cirdset_max_cidrs{clusterCIDR=\"10.0.0.0/16\"} 256.0",
        "node_ipam_controller_cirdset_max_cidrs{clusterCIDR=\"10.1.0.0/16\"} 256.0",
    ];
    assert_eq!(read(), expected);
    drop(source);
    assert_eq!(read(), [""; 0]);
}

#[tokio::test]
async fn informer_metrics_report_revision_and_handler_latency() {
    use k8s_openapi::api::core::v1::Node;
    let unused = tower::service_fn(|_: http::Request<kube::client::Body>| {
        std::future::pending::<Result<http::Response<kube::client::Body>, std::io::Error>>()
    });
    let informers = crate::runner::Informers::new(kube::Client::new(unused, "default"), 1);
    let node: Node = serde_json::from_str(r#"{"metadata": {"name": "a", "resourceVersion": "6"}}"#).unwrap();
    informers.get::<Node>().replace(vec![node], 7);
    let metrics = Metrics::default();
    let mut registry = Registry::default();
    let mut text = String::new();
    metrics.register(&mut registry);
    informers.register_metrics(&metrics);
    encode(&mut text, &registry).unwrap();
    let labels = r#"{name="kube-controller-manager",group="",version="v1",resource="nodes"}"#;
    assert!(text.contains(&format!("informer_store_resource_version{labels} 7")), "{text}");
    assert!(text.contains(&format!("informer_processing_latency_seconds_count{labels} 1")), "{text}");
}
