//! Tests that eviction spares the pods that have not caused the pressure.

use super::*;

#[tokio::test(start_paused = true)]
async fn memory_pressure_evicts_from_burst_of_small_pods() {
    let mut node = EvictionFixture::new();
    node.add_pod("bystander", json!({}), 30, 0);
    node.add_pod("pending", json!({}), 0, 0);
    node.stats.0.lock().pods.pop();
    for (name, memory) in [("a", 12), ("b", 13), ("c", 11)] {
        node.add_pod(name, json!({}), memory, 0);
        node.edit_pod(name, |pod| {
            pod.metadata.namespace = Some("tenant".to_owned());
            pod.status = from_value(json!({"startTime": "2026-01-01T00:00:00Z"})).unwrap();
        });
    }
    node.stats.0.lock().signals.memory.available = 0;
    assert_eq!(node.evicted().await, ["b"]);
}

#[tokio::test(start_paused = true)]
async fn memory_pressure_from_outside_the_pods_evicts_none() {
    let mut node = EvictionFixture::new();
    node.add_pod("bystander", json!({}), 5, 0);
    node.stats.0.lock().signals.memory.available = 0;
    assert_eq!(node.evicted().await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn disk_pressure_spares_pod_with_negligible_usage() {
    let requests =
        json!({"containers": [{"name": "c", "resources": {"requests": {"ephemeral-storage": "900Mi"}}}]});
    for (spec, expected) in [
        (requests, &["hog"][..]),
        (json!({"priority": 10}), &["hog"]),
        (json!({"priority": 2_000_000_000}), &[]),
    ] {
        let mut node = EvictionFixture::new();
        node.add_pod("bystander", json!({}), 0, 1);
        node.add_pod("hog", spec.clone(), 0, 800);
        node.fill_disk();
        assert_eq!(node.evicted().await, expected, "{spec}");
    }
}

#[tokio::test(start_paused = true)]
async fn hung_disk_measurement_does_not_delay_pid_eviction() {
    let mut node = EvictionFixture::new();
    node.add_pod("bystander", json!({}), 0, 0);
    node.add_pod("leaker", json!({}), 0, 0);
    node.stats.0.lock().pods[1].processes = Some(summary::ProcessStats { process_count: 900 });
    node.stats.0.lock().is_disk_hung = true;
    node.fill_disk();
    tokio::spawn(node.evictor.run());
    tokio::time::sleep(Duration::from_secs(60)).await;

    node.stats.0.lock().signals.pids = Availability { available: 0, capacity: 1000 };
    let request = tokio::time::timeout(Duration::from_secs(11), node.requests.recv()).await;
    assert_eq!(request.unwrap().unwrap().uid.as_str(), "leaker");
}

#[tokio::test(start_paused = true)]
async fn disk_pressure_evicts_small_pod_that_covers_the_shortage() {
    let requests =
        json!({"containers": [{"name": "c", "resources": {"requests": {"ephemeral-storage": "900Mi"}}}]});
    let mut node = EvictionFixture::new();
    node.add_pod("within-request", requests, 0, 800);
    node.add_pod("runaway", json!({}), 0, 12);
    node.set_free_disk(140);
    assert_eq!(node.evicted().await, ["runaway"]);
}
