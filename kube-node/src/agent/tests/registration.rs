//! Tests of a Node that an etcd restore has removed or changed.

use tokio::time::sleep;

use super::*;

impl KubeletFixture {
    fn assign_cidr(&self, cidr: &str) {
        let mut node = self.api.get("nodes", "", "n1").expect("the node");
        node["spec"]["podCIDRs"] = json!([cidr]);
        self.api.put("nodes", node);
    }

    async fn wait_for_pod_ip(&self, prefix: &str) {
        let has_ip = |pod: &Value| pod["status"]["podIP"].as_str().is_some_and(|ip| ip.starts_with(prefix));
        self.wait_for_pod("web", prefix, |pod| has_ip(pod) && condition(pod, "Ready")["status"] == "True")
            .await;
    }

    async fn run_pod_in_cidr(&self, cidr: &str) {
        sleep(Duration::from_secs(1)).await;
        self.assign_cidr(cidr);
        sleep(Duration::from_secs(1)).await;
        self.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
        self.wait_for_pod_ip("10.1.").await;
    }
}

#[tokio::test(start_paused = true)]
async fn node_reregisters_after_restore_and_switches_pod_cidr() {
    let cluster = KubeletFixture::new();
    cluster.start();
    cluster.run_pod_in_cidr("10.1.7.0/24").await;
    sleep(Duration::from_secs(15)).await;
    cluster.api.restore_without("nodes", "n1");
    sleep(Duration::from_secs(25)).await;
    let node = cluster.api.get("nodes", "", "n1").expect("the node is registered again");
    assert_eq!(condition(&node, "Ready")["status"], "True");
    let lease = cluster.api.get("leases", "kube-node-lease", "n1").expect("the lease");
    assert_eq!(lease["metadata"]["ownerReferences"][0]["uid"], node["metadata"]["uid"]);
    cluster.assign_cidr("10.1.8.0/24");
    cluster.wait_for_pod_ip("10.1.8.").await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(cluster.api.event_count("PodCIDRChanged"), 1);
}

#[tokio::test(start_paused = true)]
async fn pod_cidr_change_while_kubelet_stopped_recreates_sandboxes() {
    let cluster = KubeletFixture::new();
    let root = tempfile::tempdir().expect("a directory");
    let config = Config {
        root_dir: root.path().join("kubelet"),
        log_dir: root.path().join("logs"),
        ..Config::default()
    };
    let (stop, kubelet) = cluster.start_with(config.clone(), Vec::new());
    cluster.run_pod_in_cidr("10.1.7.0/24").await;
    stop.cancel();
    kubelet.await.expect("it ends");
    cluster.assign_cidr("10.1.8.0/24");
    cluster.start_with(config, Vec::new());
    cluster.wait_for_pod_ip("10.1.8.").await;
}

#[tokio::test(start_paused = true)]
async fn node_stays_ready_across_kubelet_restart() {
    let cluster = KubeletFixture::new();
    let (stop, kubelet) = cluster.start();
    cluster.run_pod_in_cidr("10.1.7.0/24").await;
    stop.cancel();
    kubelet.await.expect("it ends");
    cluster.runtime.forget_pod_cidrs();
    cluster.start();
    sleep(Duration::from_secs(30)).await;
    assert_eq!(cluster.api.event_count("NodeNotReady"), 0);
}

#[tokio::test(start_paused = true)]
async fn pod_seen_before_pod_cidr_starts_without_warning() {
    let mut cluster = KubeletFixture::new();
    // The runtime's own range has room for only one pod, so the second would fail without the node's.
    cluster.runtime = FakeRuntime::new(cluster.clock, vec!["10.9.0.0/30".parse().expect("a range")]);
    cluster.runtime.forget_pod_cidrs();
    for name in ["other", "web"] {
        cluster.api.put("pods", pod(name, "Always", json!([{"name": "c", "image": "web"}])));
    }
    cluster.start();
    sleep(Duration::from_millis(300)).await;
    cluster.assign_cidr("10.1.7.0/24");
    sleep(Duration::from_secs(1)).await;
    for name in ["other", "web"] {
        assert_eq!(phase(&cluster.api.get("pods", "default", name).expect("the pod")), "Running");
    }
    assert_eq!(cluster.api.event_count("NetworkNotReady"), 0);
}
