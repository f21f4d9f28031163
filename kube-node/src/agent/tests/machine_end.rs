//! What becomes of pods when the machine goes.

use k8s_openapi::api::core::v1::Pod;

use super::*;
use crate::{ShutdownGrace, ShutdownSwitch};

const CRITICAL: i32 = 2_000_000_000;

impl Cluster {
    /// Starts a kubelet that gives pods 30 s, of which the last 10 are for critical ones; the switch ends its machine.
    async fn start_mortal(&self, pods: Vec<Pod>) -> ShutdownSwitch {
        let (switch, seconds) = (ShutdownSwitch::default(), Duration::from_secs);
        let config = Config {
            node_name: "n1".to_owned(),
            shutdown_grace: ShutdownGrace::new(seconds(30), seconds(10)).expect("valid"),
            eviction_hard: "".parse().expect("no threshold"),
            files: Files::Skip,
            ..Config::default()
        };
        let runtime = Arc::new(self.runtime.clone());
        let agent = Agent::new(self.api.client(), runtime, Vec::new(), self.clock, config).expect("valid");
        let agent =
            agent.with_static_pods(pods).expect("valid").with_shutdown_source(Arc::new(switch.clone()));
        let mut ready = agent.ready();
        tokio::spawn(agent.run(self.shutdown.child_token()));
        ready.wait_for(|ready| *ready).await.expect("a running agent");
        switch
    }

    /// Makes a pod whose container takes its time to end.
    async fn run_slow(&self, name: &str, priority: i32, ends_after: u64) {
        let slow = Script { stop_takes: Duration::from_secs(ends_after), ..Script::default() };
        self.runtime.script(name, slow);
        let mut object = pod(name, "Always", json!([{"name": "c", "image": name}]));
        object["spec"]["priority"] = json!(priority);
        self.api.put("pods", object);
        self.until(name, "ready", is_ready).await;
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

/// Whether a pod's only container had the time that it wanted.
fn ended_by_itself(pod: &Value) -> bool {
    pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"] == 0
}

#[tokio::test(start_paused = true)]
async fn pods_end_in_order_before_the_machine_goes() {
    let cluster = Cluster::new();
    let switch = cluster.start_mortal(Vec::new()).await;
    cluster.run_slow("web", 0, 4).await;
    cluster.run_slow("stubborn", 0, 25).await;
    cluster.run_slow("critical", CRITICAL, 9).await;
    let began = tokio::time::Instant::now();
    switch.begin().await;
    let took = began.elapsed().as_secs();
    assert!((29..31).contains(&took), "20 s for the stubborn one, then 9: {took}");
    // Nothing is written any more from now on.
    cluster.shutdown.cancel();
    for (name, by_itself) in [("web", true), ("stubborn", false), ("critical", true)] {
        let pod = cluster.pod(name);
        let status = &pod["status"];
        let told = ["phase", "reason", "message"].map(|field| status[field].as_str().unwrap_or_default());
        let message = "Pod was terminated in response to imminent node shutdown.";
        assert_eq!(told, ["Failed", "Terminated", message], "{name}");
        let disruption = condition(&pod, "DisruptionTarget");
        assert_eq!([&disruption["status"], &disruption["reason"]], ["True", "TerminationByKubelet"]);
        assert_eq!(ended_by_itself(&pod), by_itself, "{name}");
    }
    let all = cluster.containers().await;
    let find = |image: &str| all.iter().find(|c| c.image == image).expect("a container").finished_at;
    assert!(find("web") < find("stubborn") && find("stubborn") < find("critical"));
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_is_about_to_go_takes_no_pod_until_it_stays() {
    let cluster = Cluster::new();
    let switch = cluster.start_mortal(Vec::new()).await;
    cluster.run_slow("old", 0, 10).await;
    let goes = tokio::spawn({
        let switch = switch.clone();
        async move { switch.begin().await }
    });
    tokio::time::sleep(Duration::from_secs(1)).await;
    let ready = cluster.readiness();
    let told = [&ready["status"], &ready["reason"], &ready["message"]];
    assert_eq!(told, ["False", "KubeletNotReady", "node is shutting down"]);
    let container = json!([{"name": "c", "image": "web"}]);
    cluster.api.put("pods", pod("new", "Always", container.clone()));
    let new = cluster.until("new", "refused", |p| phase(p) == "Failed").await;
    let message = "Pod was rejected: Pod was rejected as the node is shutting down.";
    assert_eq!([&new["status"]["reason"], &new["status"]["message"]], ["NodeShutdown", message]);
    switch.call_off().await;
    tokio::time::timeout(Duration::from_secs(1), goes)
        .await
        .expect("nobody is held any more")
        .expect("no panic");
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.readiness()["status"], "True");
    cluster.api.put("pods", pod("next", "Always", container));
    cluster.until("next", "ready", is_ready).await;
}

/// What a machine runs by itself it runs again when it is back, whatever was told of it.
#[tokio::test(start_paused = true)]
async fn static_pods_are_back_with_the_machine() {
    let cluster = Cluster::new();
    let object =
        json!({"metadata": {"name": "etcd"}, "spec": {"containers": [{"name": "c", "image": "etcd"}]}});
    let given: Pod = serde_json::from_value(object).expect("a pod");
    let switch = cluster.start_mortal(vec![given.clone()]).await;
    cluster.until("etcd-n1", "ready", is_ready).await;
    switch.begin().await;
    assert_eq!(phase(&cluster.pod("etcd-n1")), "Failed");
    cluster.shutdown.cancel();
    let back = Cluster { api: cluster.api.clone(), ..Cluster::new() };
    back.start_mortal(vec![given]).await;
    back.until("etcd-n1", "ready again", is_ready).await;
}
