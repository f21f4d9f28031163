//! Pods that get other resources while they run.

use super::*;
use crate::{Capacity, seam::Resources};

fn asking(name: &str, cpu: &str) -> Value {
    pod(name, "Always", json!([{"name": "c", "image": "web", "resources": of(cpu)}]))
}

fn of(cpu: &str) -> Value {
    json!({"requests": {"cpu": cpu, "memory": "20Mi"}, "limits": {"cpu": cpu, "memory": "20Mi"}})
}

fn has(cpu: &str) -> impl Fn(&Value) -> bool {
    let resources = of(cpu);
    move |pod| {
        let status = &pod["status"]["containerStatuses"][0];
        status["resources"] == resources
            && status["allocatedResources"] == resources["requests"]
            && condition(pod, "PodResizePending").is_null()
            && condition(pod, "PodResizeInProgress").is_null()
            && condition(pod, "Ready")["status"] == "True"
    }
}

impl Cluster {
    fn of_one_cpu() -> (Self, Config) {
        let capacity = Capacity { cpu_millis: 1000, memory_bytes: 1 << 30, disk_bytes: 1 << 30 };
        (Self::new(), Config { files: Files::Skip, capacity: Some(capacity), ..Config::default() })
    }

    fn resize(&self, name: &str, cpu: &str) {
        self.api.respec(name, |spec| spec["containers"][0]["resources"] = of(cpu));
    }

    async fn resources(&self) -> Resources {
        let id = &self.containers().await[0].id;
        self.runtime.container_resources(id).await.expect("a container").expect("resources")
    }
}

#[tokio::test(start_paused = true)]
async fn a_running_container_gets_other_resources() {
    let (cluster, config) = Cluster::of_one_cpu();
    cluster.start_with(config, Vec::new());
    cluster.api.put("pods", asking("web", "100m"));
    cluster.until("web", "ready", has("100m")).await;
    cluster.resize("web", "250m");
    let pod = cluster.until("web", "resized", has("250m")).await;
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 0);
    assert_eq!(cluster.resources().await.cpu_quota, Some(25_000));
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(cluster.api.event_count("ResizeCompleted"), 1);
}

#[tokio::test(start_paused = true)]
async fn a_container_that_wants_so_is_restarted_for_it() {
    let (cluster, config) = Cluster::of_one_cpu();
    cluster.start_with(config, Vec::new());
    let mut object = asking("web", "100m");
    object["spec"]["containers"][0]["resizePolicy"] =
        json!([{"resourceName": "cpu", "restartPolicy": "RestartContainer"}]);
    cluster.api.put("pods", object);
    cluster.until("web", "ready", has("100m")).await;
    cluster.resize("web", "250m");
    let pod = cluster.until("web", "resized", has("250m")).await;
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 1);
}

#[tokio::test(start_paused = true)]
async fn a_resize_waits_for_room_and_survives_the_agent() {
    let (cluster, config) = Cluster::of_one_cpu();
    let (end, task) = cluster.start_with(config.clone(), Vec::new());
    for name in ["one", "two"] {
        cluster.api.put("pods", asking(name, "400m"));
        cluster.until(name, "ready", has("400m")).await;
    }
    cluster.resize("one", "700m");
    let pending =
        |reason: &'static str| move |pod: &Value| condition(pod, "PodResizePending")["reason"] == reason;
    let pod = cluster.until("one", "deferred", pending("Deferred")).await;
    let message = "Node didn't have enough resource: cpu, requested: 700, used: 400, capacity: 1000";
    assert_eq!(condition(&pod, "PodResizePending")["message"], message);
    assert_eq!(condition(&pod, "PodResizePending")["observedGeneration"], 2);
    assert_eq!(pod["status"]["containerStatuses"][0]["resources"], of("400m"), "what it has is told");
    end.cancel();
    task.await.expect("the agent ends");
    cluster.start_with(config, Vec::new());
    tokio::time::sleep(Duration::from_secs(5)).await;
    let pod = cluster.api.get("pods", "default", "one").expect("the pod");
    assert_eq!(pod["status"]["containerStatuses"][0]["resources"], of("400m"), "another agent knows it");
    cluster.api.delete("two", 1);
    cluster.until("one", "resized", has("700m")).await;
    cluster.resize("one", "2");
    cluster.until("one", "refused", pending("Infeasible")).await;
    cluster.resize("one", "700m");
    cluster.until("one", "as it was", has("700m")).await;
}

#[tokio::test(start_paused = true)]
async fn a_pod_gets_other_resources_as_a_whole() {
    let (cluster, config) = Cluster::of_one_cpu();
    cluster.start_with(config, Vec::new());
    let mut object = pod("web", "Always", json!([{"name": "c", "image": "web"}]));
    object["spec"]["resources"] = of("100m");
    cluster.api.put("pods", object);
    let has = |cpu: &'static str| {
        move |pod: &Value| {
            pod["status"]["resources"] == of(cpu) && pod["status"]["allocatedResources"]["cpu"] == cpu
        }
    };
    cluster.until("web", "ready", |pod| has("100m")(pod) && phase(pod) == "Running").await;
    cluster.api.respec("web", |spec| spec["resources"] = of("250m"));
    let pod = cluster.until("web", "resized", has("250m")).await;
    assert!(condition(&pod, "PodResizeInProgress").is_null());
    assert_eq!(cluster.resources().await.cpu_quota, Some(25_000), "a container has the pod's limit");
    cluster.api.respec("web", |spec| spec["resources"] = of("2"));
    let pod = cluster
        .until("web", "refused", |pod| condition(pod, "PodResizePending")["reason"] == "Infeasible")
        .await;
    assert!(has("250m")(&pod), "{pod:#}");
}

#[tokio::test(start_paused = true)]
async fn fields_that_the_api_server_drops_are_not_sent_for_ever() {
    let (mut cluster, config) = Cluster::of_one_cpu();
    cluster.api.drops = &["resources", "allocatedResources"];
    cluster.start_with(config, Vec::new());
    let mut object = pod("web", "Always", json!([{"name": "c", "image": "web"}]));
    object["spec"]["resources"] = of("100m");
    cluster.api.put("pods", object);
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(cluster.api.history("web").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_running_init_container_gets_other_resources() {
    let (cluster, config) = Cluster::of_one_cpu();
    cluster.start_with(config, Vec::new());
    let mut object = asking("web", "100m");
    object["spec"]["initContainers"] = json!([{"name": "init", "image": "web", "resources": of("100m")}]);
    cluster.api.put("pods", object);
    let has = |cpu: &'static str| {
        move |pod: &Value| pod["status"]["initContainerStatuses"][0]["resources"] == of(cpu)
    };
    cluster.until("web", "initializing", has("100m")).await;
    cluster.api.respec("web", |spec| spec["initContainers"][0]["resources"] = of("300m"));
    cluster.until("web", "resized", has("300m")).await;
    assert_eq!(cluster.resources().await.cpu_quota, Some(30_000));
}
