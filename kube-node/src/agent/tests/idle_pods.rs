//! Tests of idle pods, which the kubelet keeps in serialized form.

use super::*;

#[tokio::test(start_paused = true)]
async fn idle_pod_is_stored_serialized_and_counts_for_admission() {
    let cluster = KubeletFixture::new();
    let config = Config { node_name: "n1".to_owned(), files: PodFilesMode::Skip, ..Config::default() };
    let runtime = Arc::new(cluster.runtime.clone());
    let agent = Kubelet::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config).unwrap();
    let table = agent.table.clone();
    tokio::spawn(agent.run(cluster.shutdown.child_token()));
    let containers = json!([{"name": "c", "image": "web", "ports": [{"containerPort": 80, "hostPort": 80}]}]);
    cluster.api.put("pods", pod("web", "Always", containers.clone()));
    for restarts in 0..2 {
        let is_running = |pod: &Value| {
            condition(pod, "Ready")["status"] == "True"
                && pod["status"]["containerStatuses"][0]["restartCount"] == restarts
        };
        cluster.wait_for_pod("web", "ready", is_running).await;
        tokio::time::sleep(Duration::from_secs(90)).await;
        assert_eq!(
            Arc::strong_count(&table.find("default", "web").unwrap()),
            1,
            "nobody else has it decoded"
        );
        cluster.containers().await.iter().for_each(|container| cluster.runtime.exit(&container.id, 1));
    }
    cluster.api.put("pods", pod("late", "Always", containers));
    let rejected = cluster.wait_for_pod("late", "refused", |pod| phase(pod) == "Failed").await;
    assert_eq!(rejected["status"]["reason"], "NodePorts");
}
