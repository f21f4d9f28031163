//! Tests of pods that would take too much of the kubelet's memory.

use super::*;

fn start_small_node() -> KubeletFixture {
    let cluster = KubeletFixture::new();
    let config = Config { files: PodFilesMode::Skip, pod_data_limit: 4 << 20, ..Config::default() };
    cluster.start_with(config, Vec::new());
    cluster
}

fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True"
}

#[tokio::test(start_paused = true)]
async fn container_whose_expansion_exceeds_the_limit_fails_alone() {
    let cluster = start_small_node();
    let mut doubling = vec![json!({"name": "A", "value": "x".repeat(16)})];
    doubling.extend(vec![json!({"name": "A", "value": "$(A)$(A)"}); 27]);
    let containers = json!([
        {"name": "a", "image": "web", "env": doubling},
        {"name": "b", "image": "web", "env": doubling[..10], "args": vec!["$(A)"; 200]},
        {"name": "c", "image": "web", "env": doubling[..10], "args": ["$(A)"]},
    ]);
    cluster.api.put("pods", pod("p", "Always", containers));

    let state = |pod: &Value, index: usize| pod["status"]["containerStatuses"][index]["state"].clone();
    let has_failed =
        |pod: &Value, index| state(pod, index)["waiting"]["reason"] == "CreateContainerConfigError";
    let is_settled =
        |pod: &Value| has_failed(pod, 0) && has_failed(pod, 1) && state(pod, 2)["running"].is_object();
    let pod = cluster.wait_for_pod("p", "settled", is_settled).await;

    let cause = "the container's environment and arguments exceed 1Mi";
    assert_eq!(state(&pod, 0)["waiting"]["message"], format!("variable A: {cause}"));
    assert_eq!(state(&pod, 1)["waiting"]["message"], cause);
}

#[tokio::test(start_paused = true)]
async fn pod_beyond_the_namespace_limit_waits_until_another_is_deleted() {
    let cluster = start_small_node();
    let containers = json!(Vec::from_fn(70, |index| json!({"name": format!("c{index}"), "image": "web"})));
    cluster.api.put("pods", pod("first", "Always", containers.clone()));
    cluster.wait_for_pod("first", "ready", is_ready).await;

    cluster.api.put("pods", pod("second", "Always", containers));
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.containers().await.len(), 70);
    let messages = cluster.api.event_messages("FailedMount");
    assert!(messages[0].ends_with("the pods of namespace default together get 2Mi"), "{messages:?}");

    cluster.api.delete("first", 1);
    cluster.wait_for_pod("second", "ready", is_ready).await;
}

#[tokio::test(start_paused = true)]
async fn pod_with_too_many_containers_waits_with_the_cause() {
    let cluster = KubeletFixture::new();
    cluster.start();
    let containers = Vec::from_fn(513, |index| json!({"name": format!("c{index}"), "image": "web"}));
    cluster.api.put("pods", pod("p", "Always", json!(containers)));

    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.api.event_messages("FailedMount"), ["the pod has 513 containers, and may have 512"]);
    assert!(cluster.containers().await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn pod_whose_status_is_refused_is_still_deleted() {
    let cluster = start_small_node();
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.wait_for_pod("web", "ready", is_ready).await;

    cluster.api.refuses_pod_patches.store(true, std::sync::atomic::Ordering::Relaxed);
    cluster.api.delete("web", 30);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(cluster.api.get("pods", "default", "web"), None);
}
