//! Tests of concurrent preemption by many pods.

use std::time::Duration;

use kube_sched::{Config, Scheduler};
use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;
use serde_json::json;
use tokio::task::yield_now;
use tokio_util::sync::CancellationToken;

use crate::sim::SimApi;

const NODES: usize = 50;

/// Builds a full cluster: each node runs four low-priority pods, and three must be preempted to fit a
/// high-priority pod.
fn full_cluster() -> SimApi {
    let api = SimApi::new(1);
    for number in 0..NODES {
        let node = format!("node-{number}");
        api.put(
            "nodes",
            json!({"metadata": {"name": node},
                "status": {"allocatable": {"cpu": "4", "memory": "64Gi", "pods": "110"}}}),
        );
        for index in 0..4 {
            put_pod(&api, &format!("old-{number}-{index}"), "900m", json!({"priority": 0, "nodeName": node}));
        }
    }
    api
}

fn put_pod(api: &SimApi, name: &str, cpu: &str, mut spec: serde_json::Value) {
    spec["schedulerName"] = "default-scheduler".into();
    spec["containers"] = json!([{"name": "c", "resources": {"requests": {"cpu": cpu}}}]);
    api.put(
        "pods",
        json!({"metadata": {"name": name, "namespace": "ns", "uid": name}, "status": {}, "spec": spec}),
    );
}

/// Returns the total of `scheduler_schedule_attempts_total`.
fn schedule_attempts(registry: &Registry) -> usize {
    let mut text = String::new();
    encode(&mut text, registry).expect("valid");
    let count = |line: &str| {
        let series = line.strip_prefix("scheduler_schedule_attempts_total{")?;
        series.rsplit_once(' ')?.1.parse::<usize>().ok()
    };
    text.lines().filter_map(count).sum()
}

#[tokio::test(start_paused = true)]
async fn concurrent_preemptors_do_not_retry_while_victims_terminate() {
    let api = full_cluster();
    // Make writes slower than scheduling cycles, as on a real server, so that pending pods could be retried
    // many times before a victim is gone.
    api.set_write_yields(20);
    let config = Config::default();
    let mut registry = Registry::default();
    config.metrics.register(&mut registry);
    let scheduler = Scheduler::new(api.client(), config).expect("valid");
    let mut ready = scheduler.ready();
    let shutdown = CancellationToken::new();
    let running = tokio::spawn(scheduler.run(shutdown.clone()));
    ready.wait_for(|ready| *ready).await.expect("running");
    for number in 0..NODES {
        put_pod(&api, &format!("new-{number}"), "3", json!({"priority": 10}));
    }
    // Advance time explicitly: a scheduler that is never idle would keep the paused clock from auto-advancing.
    for _ in 0..60 {
        for _ in 0..1000 {
            yield_now().await;
        }
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    assert_eq!(api.counts(), (NODES, 3 * NODES), "pods bound, pods evicted");
    // A preemptor normally takes two scheduling attempts: one to preempt and one to bind. Some need a third,
    // when another pod's victim requeues them just before their own last victim is gone.
    let attempts = schedule_attempts(&registry);
    assert!(attempts <= 3 * NODES, "{attempts} attempts");
    assert_eq!(api.violations(), Vec::<String>::new());
    shutdown.cancel();
    running.await.expect("no panic");
}
