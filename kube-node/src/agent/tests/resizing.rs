//! Tests of in-place pod resize.

use super::*;
use crate::{Capacity, seam::Resources};

fn pod_with_cpu(name: &str, cpu: &str) -> Value {
    pod(name, "Always", json!([{"name": "c", "image": "web", "resources": cpu_resources(cpu)}]))
}

fn cpu_resources(cpu: &str) -> Value {
    json!({"requests": {"cpu": cpu, "memory": "20Mi"}, "limits": {"cpu": cpu, "memory": "20Mi"}})
}

fn is_resized_to(cpu: &str) -> impl Fn(&Value) -> bool {
    let resources = cpu_resources(cpu);
    move |pod| {
        let status = &pod["status"]["containerStatuses"][0];
        status["resources"] == resources
            && status["allocatedResources"] == resources["requests"]
            && condition(pod, "PodResizePending").is_null()
            && condition(pod, "PodResizeInProgress").is_null()
            && condition(pod, "Ready")["status"] == "True"
    }
}

impl KubeletFixture {
    fn with_one_cpu() -> (Self, Config) {
        let capacity = Capacity { cpu_millis: 1000, memory_bytes: 1 << 30, disk_bytes: 1 << 30 };
        (Self::new(), Config { files: PodFilesMode::Skip, capacity: Some(capacity), ..Config::default() })
    }

    fn resize(&self, name: &str, cpu: &str) {
        self.api.update_pod_spec(name, |spec| spec["containers"][0]["resources"] = cpu_resources(cpu));
    }

    async fn resources(&self) -> Resources {
        let id = &self.containers().await[0].id;
        crate::seam::RuntimeResize::container_resources(&self.runtime, id)
            .await
            .expect("a container")
            .expect("resources")
    }
}

#[tokio::test(start_paused = true)]
async fn resize_updates_running_container_in_place() {
    let (cluster, config) = KubeletFixture::with_one_cpu();
    cluster.start_with(config, Vec::new());
    cluster.api.put("pods", pod_with_cpu("web", "100m"));
    cluster.wait_for_pod("web", "ready", is_resized_to("100m")).await;
    cluster.resize("web", "250m");
    let pod = cluster.wait_for_pod("web", "resized", is_resized_to("250m")).await;
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 0);
    assert_eq!(cluster.resources().await.cpu_quota, Some(25_000));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(["ResizeStarted", "ResizeCompleted"].map(|reason| cluster.api.event_count(reason)), [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn resize_restarts_container_with_restart_container_policy() {
    let (cluster, config) = KubeletFixture::with_one_cpu();
    cluster.start_with(config, Vec::new());
    let mut object = pod_with_cpu("web", "100m");
    object["spec"]["containers"][0]["resizePolicy"] =
        json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]);
    cluster.api.put("pods", object);
    cluster.wait_for_pod("web", "ready", is_resized_to("100m")).await;
    cluster.resize("web", "250m");
    let pod = cluster.wait_for_pod("web", "resized", is_resized_to("250m")).await;
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 1);
}

#[tokio::test(start_paused = true)]
async fn deferred_resize_survives_kubelet_restart_and_completes() {
    let (cluster, config) = KubeletFixture::with_one_cpu();
    let (stop, task) = cluster.start_with(config.clone(), Vec::new());
    for name in ["one", "two"] {
        cluster.api.put("pods", pod_with_cpu(name, "400m"));
        cluster.wait_for_pod(name, "ready", is_resized_to("400m")).await;
    }
    cluster.resize("one", "700m");
    let pending =
        |reason: &'static str| move |pod: &Value| condition(pod, "PodResizePending")["reason"] == reason;
    let pod = cluster.wait_for_pod("one", "deferred", pending("Deferred")).await;
    let message = "Node didn't have enough resource: cpu, requested: 700, used: 400, capacity: 1000";
    assert_eq!(condition(&pod, "PodResizePending")["message"], message);
    assert_eq!(condition(&pod, "PodResizePending")["observedGeneration"], 2);
    assert_eq!(
        pod["status"]["containerStatuses"][0]["resources"],
        cpu_resources("400m"),
        "what it has is told"
    );
    stop.cancel();
    task.await.expect("the agent ends");
    cluster.start_with(config, Vec::new());
    tokio::time::sleep(Duration::from_secs(5)).await;
    let pod = cluster.api.get("pods", "default", "one").expect("the pod");
    assert_eq!(
        pod["status"]["containerStatuses"][0]["resources"],
        cpu_resources("400m"),
        "another agent knows it"
    );
    cluster.api.delete("two", 1);
    cluster.wait_for_pod("one", "resized", is_resized_to("700m")).await;
    cluster.resize("one", "2");
    cluster.wait_for_pod("one", "refused", pending("Infeasible")).await;
    cluster.resize("one", "700m");
    cluster.wait_for_pod("one", "as it was", is_resized_to("700m")).await;
}

#[tokio::test(start_paused = true)]
async fn resize_updates_pod_level_resources() {
    let (cluster, config) = KubeletFixture::with_one_cpu();
    cluster.start_with(config, Vec::new());
    let mut object = pod("web", "Always", json!([{"name": "c", "image": "web"}]));
    object["spec"]["resources"] = cpu_resources("100m");
    cluster.api.put("pods", object);
    let has_cpu = |cpu: &'static str| {
        move |pod: &Value| {
            pod["status"]["resources"] == cpu_resources(cpu)
                && pod["status"]["allocatedResources"]["cpu"] == cpu
        }
    };
    cluster.wait_for_pod("web", "ready", |pod| has_cpu("100m")(pod) && phase(pod) == "Running").await;
    cluster.api.update_pod_spec("web", |spec| spec["resources"] = cpu_resources("250m"));
    let pod = cluster.wait_for_pod("web", "resized", has_cpu("250m")).await;
    assert!(condition(&pod, "PodResizeInProgress").is_null());
    assert_eq!(cluster.resources().await.cpu_quota, Some(25_000), "a container has the pod's limit");
    cluster.api.update_pod_spec("web", |spec| spec["resources"] = cpu_resources("2"));
    let pod = cluster
        .wait_for_pod("web", "refused", |pod| condition(pod, "PodResizePending")["reason"] == "Infeasible")
        .await;
    assert!(has_cpu("250m")(&pod), "{pod:#}");
}

#[tokio::test(start_paused = true)]
async fn status_fields_dropped_by_api_server_are_resent_only_after_upgrade() {
    let (mut cluster, config) = KubeletFixture::with_one_cpu();
    cluster.api.dropped_status_fields = &["resources", "allocatedResources"];
    cluster.api.starts_at_1_35 = true;
    cluster.start_with(config, Vec::new());
    let mut object = pod("web", "Always", json!([{"name": "c", "image": "web"}]));
    object["spec"]["resources"] = cpu_resources("100m");
    cluster.api.put("pods", object);
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(cluster.api.history("web").len(), 2);
    cluster.api.upgrade();
    cluster.wait_for_pod("web", "reported", |pod| pod["status"]["allocatedResources"]["cpu"] == "100m").await;
}

#[tokio::test(start_paused = true)]
async fn resize_updates_running_init_container() {
    let (cluster, config) = KubeletFixture::with_one_cpu();
    cluster.start_with(config, Vec::new());
    cluster.runtime.script("endless", Script::default());
    let mut object = pod_with_cpu("web", "100m");
    object["spec"]["initContainers"] =
        json!([{"name": "init", "image": "endless", "resources": cpu_resources("100m")}]);
    cluster.api.put("pods", object);
    let has_cpu = |cpu: &'static str| {
        move |pod: &Value| pod["status"]["initContainerStatuses"][0]["resources"] == cpu_resources(cpu)
    };
    cluster.wait_for_pod("web", "initializing", has_cpu("100m")).await;
    cluster.api.update_pod_spec("web", |spec| spec["initContainers"][0]["resources"] = cpu_resources("300m"));
    cluster.wait_for_pod("web", "resized", has_cpu("300m")).await;
    assert_eq!(cluster.resources().await.cpu_quota, Some(30_000));
}

#[tokio::test(start_paused = true)]
async fn pod_level_resize_restarts_container_that_inherits_the_limit() {
    let (cluster, config) = KubeletFixture::with_one_cpu();
    let (stop, task) = cluster.start_with(config.clone(), Vec::new());
    let policy = json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]);
    let mut object = pod("web", "OnFailure", json!([{"name": "c", "image": "web", "resizePolicy": policy}]));
    object["spec"]["resources"] = cpu_resources("100m");
    object["spec"]["overhead"] = json!({"cpu": "10m"});
    cluster.api.put("pods", object);
    cluster.wait_for_pod("web", "running", |pod| phase(pod) == "Running").await;
    cluster.api.update_pod_spec("web", |spec| spec["resources"] = cpu_resources("250m"));
    tokio::time::sleep(Duration::from_secs(5)).await;
    stop.cancel();
    task.await.expect("the agent ends");
    cluster.start_with(config, Vec::new());
    tokio::time::sleep(Duration::from_secs(5)).await;
    let mut resized = cluster.api.history("web");
    resized.retain(|pod| {
        pod["status"]["observedGeneration"] == 2 && condition(pod, "PodResizeInProgress").is_null()
    });
    assert!(!resized.is_empty());
    for pod in resized {
        assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 1, "{pod:#}");
        assert_eq!(pod["status"]["resources"], cpu_resources("260m"));
    }
    assert_eq!(cluster.api.event_count("ResizeStarted"), 1, "a new kubelet sees no resize");
}

#[tokio::test(start_paused = true)]
async fn pod_status_has_totals_of_containers() {
    let (cluster, config) = KubeletFixture::with_one_cpu();
    cluster.start_with(config, Vec::new());
    let other = json!({"requests": {"cpu": "5m", "ephemeral-storage": "1Gi"}, "limits": {"cpu": "1"}});
    let container =
        |name: &str, resources: Value| json!({"name": name, "image": "web", "resources": resources});
    cluster.api.put(
        "pods",
        pod("web", "Always", json!([container("a", cpu_resources("100m")), container("b", other)])),
    );
    let status = cluster.wait_for_pod("web", "running", |pod| phase(pod) == "Running").await["status"].take();
    assert_eq!(
        status["allocatedResources"],
        json!({"cpu": "105m", "memory": "20Mi", "ephemeral-storage": "1Gi"})
    );
    assert_eq!(
        status["resources"],
        json!({"requests": {"cpu": "105m", "memory": "20Mi"}, "limits": {"cpu": "1100m"}})
    );
}

#[tokio::test(start_paused = true)]
async fn accepted_resize_makes_room_for_earlier_deferred_one() {
    let (cluster, config) = KubeletFixture::with_one_cpu();
    cluster.start_with(config, Vec::new());
    let requests = |cpu: &str, memory: &str| json!({"requests": {"cpu": cpu, "memory": memory}});
    for (name, cpu, memory) in [("a", "100m", "1Mi"), ("b", "800m", "1Mi"), ("c", "1m", "900Mi")] {
        let containers = json!([{"name": "c", "image": "web", "resources": requests(cpu, memory)}]);
        cluster.api.put("pods", pod(name, "Always", containers));
        cluster.wait_for_pod(name, "running", |pod| phase(pod) == "Running").await;
    }
    for (name, cpu, memory) in [("a", "500m", "1Mi"), ("b", "100m", "500Mi")] {
        cluster.api.update_pod_spec(name, |spec| spec["containers"][0]["resources"] = requests(cpu, memory));
        cluster
            .wait_for_pod(name, "deferred", |pod| condition(pod, "PodResizePending")["reason"] == "Deferred")
            .await;
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    let deleted = cluster.api.history("a").len();
    cluster.api.delete("c", 0);
    cluster.wait_for_pod("a", "resized", |pod| pod["status"]["allocatedResources"]["cpu"] == "500m").await;
    assert!(
        cluster.api.history("a")[deleted..].iter().all(|pod| condition(pod, "PodResizePending").is_null())
    );
}

#[tokio::test(start_paused = true)]
async fn cpu_limit_uses_configured_cfs_period() {
    let (cluster, config) = KubeletFixture::with_one_cpu();
    let document =
        "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\ncpuCFSQuotaPeriod: 10ms";
    let cpu_cfs_quota_period = crate::Settings::from_yaml(document).unwrap().agent.cpu_cfs_quota_period;
    cluster.start_with(Config { cpu_cfs_quota_period, ..config }, Vec::new());
    cluster.api.put("pods", pod_with_cpu("web", "500m"));
    // The status keeps the limit of the spec where the kernel's minimum quota applies.
    for (cpu, quota) in [("500m", 5000), ("50m", 1000)] {
        cluster.resize("web", cpu);
        cluster.wait_for_pod("web", cpu, is_resized_to(cpu)).await;
        let resources = cluster.resources().await;
        assert_eq!((resources.cpu_quota, resources.cpu_period), (Some(quota), Some(10_000)));
    }
}
