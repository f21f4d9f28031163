//! Tests of pods in the API server that cannot be deserialized.

use super::*;

#[tokio::test(start_paused = true)]
async fn undeserializable_pod_keeps_running_until_deleted() {
    for restarted in [false, true] {
        let cluster = KubeletFixture::new();
        let (stop, task) = cluster.start();
        cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
        let mut malformed =
            cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
        let before = cluster.containers().await;
        malformed["spec"]["ephemeralContainers"] = json!("x");
        cluster.api.put("pods", malformed);
        if restarted {
            stop.cancel();
            task.await.expect("the agent ends");
            cluster.start();
        }
        tokio::time::sleep(Duration::from_secs(200)).await;
        assert_eq!(cluster.containers().await, before, "restarted: {restarted}");

        cluster.api.put("pods", pod("other", "Always", json!([{"name": "c", "image": "web"}])));
        cluster.wait_for_pod("other", "ready", |p| condition(p, "Ready")["status"] == "True").await;
        cluster.api.delete("web", 30);
        tokio::time::sleep(Duration::from_secs(100)).await;
        assert_eq!(cluster.api.get("pods", "default", "web"), None, "restarted: {restarted}");
        assert_eq!(cluster.containers().await.len(), 1, "only the other one is left");
    }
}
