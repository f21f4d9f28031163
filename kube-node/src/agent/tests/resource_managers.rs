//! Tests of the CPU, memory and topology managers in a running kubelet.

use super::{isolation::MinimalRuntime, *};
use crate::{
    TopologyManagerPolicy,
    api::podresources::{Empty, ListPodResourcesResponse},
    host::rpc::PluginConnection,
    resources::resource_managers::tests::{pin_memory, static_config, two_sockets},
    seam::Resources,
};

fn guaranteed(name: &str, cpu: &str) -> Value {
    let amounts = json!({"cpu": cpu, "memory": "20Mi"});
    pod(
        name,
        "Always",
        json!([{"name": name, "image": "web", "resources": {"requests": amounts, "limits": amounts}}]),
    )
}

impl KubeletFixture {
    async fn run_until_ready(&self, pod: Value) {
        let name = pod["metadata"]["name"].as_str().unwrap().to_owned();
        self.api.put("pods", pod);
        self.wait_for_pod(&name, "ready", |pod| condition(pod, "Ready")["status"] == "True").await;
    }

    async fn resources_of(&self, name: &str) -> Resources {
        let container = self.containers().await.into_iter().find(|container| container.name == name).unwrap();
        crate::seam::RuntimeResize::container_resources(&self.runtime, &container.id).await.unwrap().unwrap()
    }
}

#[tokio::test(start_paused = true)]
async fn shared_pool_follows_exclusive_cpus() {
    let cluster = KubeletFixture::new();
    let mut config = static_config(two_sockets());
    config.resource_policies.topology_manager = TopologyManagerPolicy::SingleNumaNode;
    cluster.start_with(config, Vec::new());
    cluster.run_until_ready(guaranteed("shared", "500m")).await;
    assert_eq!(cluster.resources_of("shared").await.cpuset_cpus, "0-15");
    cluster.run_until_ready(guaranteed("pinned", "2")).await;
    let shared = cluster.resources_of("shared").await;
    let pinned = cluster.resources_of("pinned").await;
    assert_eq!((shared.cpuset_cpus.as_str(), shared.cpu_quota), ("0,2-8,10-15", Some(50_000)));
    assert_eq!((pinned.cpuset_cpus.as_str(), pinned.cpu_quota), ("1,9", Some(-1)));

    cluster.api.put("pods", guaranteed("wide", "10"));
    let rejected = cluster.wait_for_pod("wide", "rejected", |pod| phase(pod) == "Failed").await;
    assert_eq!(rejected["status"]["reason"], "TopologyAffinityError");
    let larger = guaranteed("pinned", "4")["spec"]["containers"].clone();
    cluster.api.update_pod_spec("pinned", |spec| spec["containers"] = larger.clone());
    cluster
        .wait_for_pod("pinned", "infeasible", |pod| {
            condition(pod, "PodResizePending")["reason"] == "Infeasible"
        })
        .await;

    cluster.api.delete("pinned", 1);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(cluster.resources_of("shared").await.cpuset_cpus, "0-15");
}

#[tokio::test(start_paused = true)]
async fn running_pod_is_pinned_when_static_policy_is_turned_on() {
    let cluster = KubeletFixture::new();
    let (stop, task) = cluster.start();
    cluster.run_until_ready(guaranteed("early", "1")).await;
    stop.cancel();
    task.await.unwrap();
    cluster.start_with(static_config(two_sockets()), Vec::new());
    tokio::time::sleep(Duration::from_secs(15)).await;
    assert_eq!(cluster.resources_of("early").await.cpuset_cpus, "8");
}

#[tokio::test(start_paused = true)]
async fn runtime_without_cpusets_runs_no_container_under_static_policy() {
    let cluster = KubeletFixture::new();
    let config = Config { node_name: "n1".to_owned(), ..static_config(two_sockets()) };
    let runtime = Arc::new(MinimalRuntime(cluster.runtime.clone(), Arc::default()));
    let kubelet = Kubelet::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config).unwrap();
    tokio::spawn(kubelet.run(cluster.shutdown.child_token()));
    cluster.api.put("pods", guaranteed("pinned", "2"));
    cluster
        .wait_for_pod("pinned", "waiting", |pod| pod.to_string().contains("does not support cpusets"))
        .await;
    assert_eq!(cluster.containers().await, []);
}

#[tokio::test(start_paused = true)]
async fn pod_is_rejected_if_node_lacks_its_huge_pages() {
    let cluster = KubeletFixture::new();
    let mut pod = guaranteed("huge", "100m");
    cluster.start();
    pod["spec"]["containers"][0]["resources"]["limits"]["hugepages-2Mi"] = json!("4Mi");
    cluster.api.put("pods", pod);
    let rejected = cluster.wait_for_pod("huge", "rejected", |pod| phase(pod) == "Failed").await;
    assert_eq!(rejected["status"]["reason"], "OutOfhugepages-2Mi");
}

#[tokio::test]
async fn pod_resources_api_lists_exclusive_cpus_and_memory() {
    let cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().unwrap();
    let mut config = static_config(two_sockets());
    pin_memory(&mut config);
    let root_dir = dir.path().to_owned();
    let log_dir = dir.path().join("logs");
    cluster.start_with(Config { root_dir, log_dir, files: PodFilesMode::Write, ..config }, Vec::new());
    cluster.run_until_ready(guaranteed("pinned", "2")).await;
    assert_eq!(cluster.resources_of("pinned").await.cpuset_mems, "0");
    let socket = dir.path().join("pod-resources/kubelet.sock");
    let (link, _connection) = PluginConnection::connect(&socket).await.unwrap();
    let list: ListPodResourcesResponse = link
        .call_with_timeout("/v1.PodResourcesLister/List", Empty {}, Duration::from_secs(30))
        .await
        .unwrap();
    let container = &list.pods[0].containers[0];
    assert_eq!(container.cpu_ids, [1, 9]);
    assert_eq!((container.memory[0].memory_type.as_str(), container.memory[0].size), ("memory", 20 << 20));
    cluster.shutdown.cancel();
}
