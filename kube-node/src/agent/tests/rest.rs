//! Pods to which nothing happens.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_pod_that_just_runs_is_held_as_text_and_still_counts() {
    let cluster = Cluster::new();
    let config = Config { node_name: "n1".to_owned(), files: Files::Skip, ..Config::default() };
    let runtime = Arc::new(cluster.runtime.clone());
    let agent = Agent::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config).unwrap();
    let table = agent.table.clone();
    tokio::spawn(agent.run(cluster.shutdown.child_token()));
    let containers = json!([{"name": "c", "image": "web", "ports": [{"containerPort": 80, "hostPort": 80}]}]);
    cluster.api.put("pods", pod("web", "Always", containers.clone()));
    for restarts in 0..2 {
        let runs = |pod: &Value| {
            condition(pod, "Ready")["status"] == "True"
                && pod["status"]["containerStatuses"][0]["restartCount"] == restarts
        };
        cluster.until("web", "ready", runs).await;
        tokio::time::sleep(Duration::from_secs(90)).await;
        assert_eq!(
            Arc::strong_count(&table.find("default", "web").unwrap()),
            1,
            "nobody else has it decoded"
        );
        cluster.containers().await.iter().for_each(|container| cluster.runtime.exit(&container.id, 1));
    }
    cluster.api.put("pods", pod("late", "Always", containers));
    let refused = cluster.until("late", "refused", |pod| phase(pod) == "Failed").await;
    assert_eq!(refused["status"]["reason"], "NodePorts");
}
