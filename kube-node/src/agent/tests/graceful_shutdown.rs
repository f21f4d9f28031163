//! Tests of graceful node shutdown.

use k8s_openapi::api::core::v1::Pod;

use super::*;
use crate::{ShutdownGrace, ShutdownSwitch};

const CRITICAL: i32 = 2_000_000_000;

impl KubeletFixture {
    /// Starts a kubelet with a 30 s shutdown grace period, the last 10 s of it for critical pods. The
    /// returned switch triggers the node shutdown.
    async fn start_with_shutdown_switch(&self, pods: Vec<Pod>) -> ShutdownSwitch {
        let switch = ShutdownSwitch::default();
        let seconds = Duration::from_secs;
        let config = Config {
            node_name: "n1".to_owned(),
            shutdown_grace: ShutdownGrace::new(seconds(30), seconds(10)).expect("valid"),
            eviction_hard: "".parse().expect("no threshold"),
            files: PodFilesMode::Skip,
            ..Config::default()
        };
        let runtime = Arc::new(self.runtime.clone());
        let agent = Kubelet::new(self.api.client(), runtime, Vec::new(), self.clock, config).expect("valid");
        let agent =
            agent.with_static_pods(pods).expect("valid").with_shutdown_source(Arc::new(switch.clone()));
        let mut ready = agent.ready();
        tokio::spawn(agent.run(self.shutdown.child_token()));
        ready.wait_for(|ready| *ready).await.expect("a running agent");
        switch
    }

    /// Runs a pod whose container takes `stop_secs` seconds to stop.
    async fn run_slow_stopping_pod(&self, name: &str, priority: i32, stop_secs: u64) {
        let slow = Script { stop_takes: Duration::from_secs(stop_secs), ..Script::default() };
        self.runtime.script(name, slow);
        let mut object = pod(name, "Always", json!([{"name": "c", "image": name}]));
        object["spec"]["priority"] = json!(priority);
        self.api.put("pods", object);
        self.wait_for_pod(name, "ready", is_ready).await;
    }

    fn pod(&self, name: &str) -> Value {
        self.api.get("pods", "default", name).expect("a pod")
    }

    fn readiness(&self) -> Value {
        condition(&self.api.get("nodes", "", "n1").expect("the node"), "Ready").clone()
    }
}

fn is_ready(pod: &Value) -> bool {
    condition(pod, "Ready")["status"] == "True"
}

/// Returns whether the pod's only container exited gracefully instead of being killed.
fn exited_gracefully(pod: &Value) -> bool {
    pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 0
}

#[tokio::test(start_paused = true)]
async fn node_shutdown_terminates_pods_in_priority_order() {
    let cluster = KubeletFixture::new();
    let switch = cluster.start_with_shutdown_switch(Vec::new()).await;
    cluster.run_slow_stopping_pod("web", 0, 4).await;
    cluster.run_slow_stopping_pod("stubborn", 0, 25).await;
    cluster.run_slow_stopping_pod("critical", CRITICAL, 9).await;
    let started = tokio::time::Instant::now();
    switch.begin().await;
    let took = started.elapsed().as_secs();
    assert!((29..31).contains(&took), "20 s for the stubborn one, then 9: {took}");
    // Stop the kubelet, so that it writes no further status updates.
    cluster.shutdown.cancel();
    for (name, graceful) in [("web", true), ("stubborn", false), ("critical", true)] {
        let pod = cluster.pod(name);
        let status = &pod["status"];
        let reported = ["phase", "reason", "message"].map(|field| status[field].as_str().unwrap_or_default());
        let message = "Pod was terminated in response to imminent node shutdown.";
        assert_eq!(reported, ["Failed", "Terminated", message], "{name}");
        let disruption = condition(&pod, "DisruptionTarget");
        assert_eq!([&disruption["status"], &disruption["reason"]], ["True", "TerminationByKubelet"]);
        assert_eq!(exited_gracefully(&pod), graceful, "{name}");
    }
    let all = cluster.containers().await;
    let find = |image: &str| all.iter().find(|c| c.image == image).expect("a container").finished_at;
    assert!(find("web") < find("stubborn") && find("stubborn") < find("critical"));
}

#[tokio::test(start_paused = true)]
async fn node_shutdown_rejects_new_pods_until_cancelled() {
    let cluster = KubeletFixture::new();
    let switch = cluster.start_with_shutdown_switch(Vec::new()).await;
    cluster.run_slow_stopping_pod("old", 0, 10).await;
    let shutdown = tokio::spawn({
        let switch = switch.clone();
        async move { switch.begin().await }
    });
    tokio::time::sleep(Duration::from_secs(1)).await;
    let ready = cluster.readiness();
    let reported = [&ready["status"], &ready["reason"], &ready["message"]];
    assert_eq!(reported, ["False", "KubeletNotReady", "node is shutting down"]);
    let container = json!([{"name": "c", "image": "web"}]);
    cluster.api.put("pods", pod("new", "Always", container.clone()));
    let new = cluster.wait_for_pod("new", "refused", |p| phase(p) == "Failed").await;
    let message = "Pod was rejected: Pod was rejected as the node is shutting down.";
    assert_eq!([&new["status"]["reason"], &new["status"]["message"]], ["NodeShutdown", message]);
    switch.call_off().await;
    tokio::time::timeout(Duration::from_secs(1), shutdown)
        .await
        .expect("nobody is held any more")
        .expect("no panic");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.readiness()["status"], "True");
    cluster.api.put("pods", pod("next", "Always", container));
    cluster.wait_for_pod("next", "ready", is_ready).await;
}

/// Static pods run again after a reboot, even if their mirror pods were marked as failed.
#[tokio::test(start_paused = true)]
async fn static_pods_restart_after_node_shutdown() {
    let cluster = KubeletFixture::new();
    let object =
        json!({"metadata": {"name": "etcd"}, "spec": {"containers": [{"name": "c", "image": "etcd"}]}});
    let static_pod: Pod = serde_json::from_value(object).expect("a pod");
    let switch = cluster.start_with_shutdown_switch(vec![static_pod.clone()]).await;
    cluster.wait_for_pod("etcd-n1", "ready", is_ready).await;
    switch.begin().await;
    assert_eq!(phase(&cluster.pod("etcd-n1")), "Failed");
    cluster.shutdown.cancel();
    let rebooted = KubeletFixture { api: cluster.api.clone(), ..KubeletFixture::new() };
    rebooted.start_with_shutdown_switch(vec![static_pod]).await;
    rebooted.wait_for_pod("etcd-n1", "ready again", is_ready).await;
}
