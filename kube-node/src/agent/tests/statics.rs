//! Static pods and their mirrors.

use super::*;

/// A cluster and an empty folder for manifests.
fn cluster() -> (Cluster, tempfile::TempDir) {
    (Cluster::new(), tempfile::tempdir().expect("a directory"))
}

fn config(folder: &tempfile::TempDir) -> Config {
    Config { static_pod_path: Some(folder.path().to_owned()), files: Files::Skip, ..Config::default() }
}

/// Writes the manifest of a pod `etcd`.
fn write(folder: &tempfile::TempDir, image: &str) {
    let manifest = format!("metadata: {{name: etcd}}\nspec:\n  containers: [{{name: c, image: {image}}}]\n");
    std::fs::write(folder.path().join("etcd.yaml"), manifest).expect("written");
}

impl Cluster {
    fn mirror(&self) -> Option<Value> {
        self.api.get("pods", "default", "etcd-n1")
    }

    async fn ready_mirror(&self, image: &str) -> Value {
        let ready = |p: &Value| {
            condition(p, "Ready")["status"] == "True" && p["spec"]["containers"][0]["image"] == image
        };
        self.until("etcd-n1", "ready", ready).await
    }

    async fn images(&self) -> Vec<String> {
        self.containers().await.into_iter().map(|c| c.image).collect()
    }
}

fn annotation<'a>(pod: &'a Value, name: &str) -> &'a Value {
    &pod["metadata"]["annotations"][format!("kubernetes.io/config.{name}")]
}

#[tokio::test(start_paused = true)]
async fn a_manifest_runs_and_is_shown() {
    let (cluster, folder) = cluster();
    write(&folder, "etcd:1");
    cluster.start_with(config(&folder), Vec::new());
    let mirror = cluster.ready_mirror("etcd:1").await;
    assert_eq!(
        (annotation(&mirror, "source"), mirror["spec"]["nodeName"].as_str()),
        (&json!("file"), Some("n1"))
    );
    assert_eq!(annotation(&mirror, "mirror"), annotation(&mirror, "hash"));
    assert_eq!(mirror["metadata"]["ownerReferences"][0]["kind"], "Node");
    let node = cluster.api.get("nodes", "", "n1").expect("the node");
    assert_eq!(mirror["metadata"]["ownerReferences"][0]["uid"], node["metadata"]["uid"]);
    assert_eq!(phase(&mirror), "Running");
    let sandboxes = cluster.runtime.sandboxes(&SandboxFilter::default()).await.expect("sandboxes");
    assert_eq!(sandboxes.len(), 1, "the mirror itself does not run");
    assert_eq!(json!(sandboxes[0].pod.uid), *annotation(&mirror, "hash"));
    tokio::time::sleep(Duration::from_secs(300)).await;
    assert_eq!(cluster.mirror(), Some(mirror), "nothing changes any more");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_mirror_comes_back_and_its_pod_does_not_notice() {
    let (cluster, folder) = cluster();
    write(&folder, "etcd:1");
    cluster.start_with(config(&folder), Vec::new());
    let first = cluster.ready_mirror("etcd:1").await;
    let before = cluster.containers().await;
    for grace in [0, 30] {
        let old = cluster.mirror().expect("a mirror")["metadata"]["uid"].clone();
        cluster.api.delete("etcd-n1", grace);
        let again = |p: &Value| p["metadata"]["uid"] != old && condition(p, "Ready")["status"] == "True";
        let mirror = cluster.until("etcd-n1", "another", again).await;
        assert_eq!(mirror["spec"], first["spec"]);
    }
    assert_eq!(cluster.containers().await, before);
}

#[tokio::test(start_paused = true)]
async fn a_changed_manifest_is_another_pod_and_a_removed_one_none() {
    let (cluster, folder) = cluster();
    let slow = Script { stop_takes: Duration::from_secs(5), ..Script::default() };
    cluster.runtime.script("etcd:1", slow);
    write(&folder, "etcd:1");
    cluster.start_with(config(&folder), Vec::new());
    let first = cluster.ready_mirror("etcd:1").await;
    write(&folder, "etcd:2");
    // Read after 20 s at the latest; then the old one takes its 5 s.
    let mut seen = Vec::new();
    for _ in 0..300 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let running = cluster.containers().await;
        let running = running.iter().filter(|c| c.state == ContainerState::Running).count();
        seen.push(running);
    }
    assert!(seen.iter().all(|running| *running <= 1), "never both: {seen:?}");
    let second = cluster.ready_mirror("etcd:2").await;
    assert_ne!(annotation(&first, "mirror"), annotation(&second, "mirror"));
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(cluster.images().await, ["etcd:2"]);
    std::fs::remove_file(folder.path().join("etcd.yaml")).expect("removed");
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!((cluster.mirror(), cluster.images().await.len()), (None, 0));
}

#[tokio::test(start_paused = true)]
async fn what_only_looks_like_a_static_pod_is_none() {
    let (cluster, folder) = cluster();
    let with = |name: &str, annotations: Value| {
        let mut pod = pod(name, "Always", json!([{"name": "c", "image": "web"}]));
        pod["metadata"]["annotations"] = annotations;
        cluster.api.put("pods", pod);
    };
    with("orphan", json!({"kubernetes.io/config.mirror": "x", "kubernetes.io/config.source": "file"}));
    with("forged", json!({"kubernetes.io/config.source": "file"}));
    cluster.start_with(config(&folder), Vec::new());
    cluster.until("forged", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    assert_eq!(cluster.api.get("pods", "default", "orphan"), None, "nothing is behind it");
    assert_eq!(cluster.images().await, ["web"]);
    cluster.api.delete("forged", 0);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(cluster.images().await.is_empty(), "the API server decides about it");
}

#[tokio::test(start_paused = true)]
async fn the_kernel_tells_of_a_changed_manifest_and_events_of_a_wrong_one() {
    let (cluster, folder) = cluster();
    write(&folder, "etcd:1");
    let never = Duration::from_secs(1_000_000);
    cluster.start_with(Config { file_check: never, ..config(&folder) }, Vec::new());
    cluster.ready_mirror("etcd:1").await;
    std::fs::write(folder.path().join("etcd.yaml"), "metadata: {name: etcd}\nspec: [").expect("written");
    let messages = || cluster.api.event_messages("InvalidStaticPod");
    for _ in 0..600 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if !messages().is_empty() {
            break;
        }
    }
    assert!(messages().iter().any(|text| text.contains("etcd.yaml: ")), "{:?}", messages());
    assert_eq!(cluster.images().await, ["etcd:1"], "what runs goes on");
    write(&folder, "etcd:2");
    cluster.ready_mirror("etcd:2").await;
}

#[tokio::test(start_paused = true)]
async fn a_static_pod_runs_and_restarts_without_an_api_server() {
    let (cluster, folder) = cluster();
    write(&folder, "etcd:1");
    let nobody = tower::service_fn(async |_: http::Request<kube::client::Body>| {
        Err::<http::Response<kube::client::Body>, _>(std::io::Error::from(
            std::io::ErrorKind::ConnectionRefused,
        ))
    });
    let config = Config { node_name: "n1".to_owned(), ..config(&folder) };
    let runtime: Arc<dyn Runtime> = Arc::new(cluster.runtime.clone());
    let client = kube::Client::new(nobody, "default");
    let agent =
        Agent::new(client, runtime, Vec::new(), cluster.clock, config).expect("a valid configuration");
    tokio::spawn(agent.run(cluster.shutdown.clone()));
    let running = async |attempt: u32| {
        for _ in 0..600 {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let found = cluster.containers().await;
            let is_up = |c: &&ContainerStatus| c.state == ContainerState::Running && c.attempt == attempt;
            if let Some(container) = found.iter().find(is_up) {
                return container.id.clone();
            }
        }
        panic!("attempt {attempt} never ran");
    };
    let first = running(0).await;
    cluster.runtime.exit(&first, 1);
    running(1).await;
}

#[tokio::test(start_paused = true)]
async fn a_program_has_static_pods_of_its_own() {
    let cluster = Cluster::new();
    let pod = |name: &str| {
        let spec = json!({"containers": [{"name": "c", "image": "web"}]});
        serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).expect("a pod")
    };
    let config = Config { node_name: "n1".to_owned(), files: Files::Skip, ..Config::default() };
    let runtime: Arc<dyn Runtime> = Arc::new(cluster.runtime.clone());
    let agent = Agent::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config).expect("valid");
    let agent = agent.with_static_pods([pod("own")]).expect("a valid pod");
    tokio::spawn(agent.run(cluster.shutdown.clone()));
    let shown = cluster.until("own-n1", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    assert_eq!(annotation(&shown, "source"), "process");
    let agent = Agent::new(
        cluster.api.client(),
        Arc::new(cluster.runtime.clone()),
        Vec::new(),
        cluster.clock,
        Config::default(),
    );
    assert!(agent.expect("valid").with_static_pods([pod("no name")]).is_err());
}

fn write_probed(folder: &tempfile::TempDir) {
    let probe = "{tcpSocket: {port: 80}, initialDelaySeconds: 10}";
    write(folder, &format!("etcd, readinessProbe: {probe}, startupProbe: {probe}"));
}

#[tokio::test(start_paused = true)]
async fn manifest_changed_between_two_kubelets_stops_the_old_pod_first() {
    let (cluster, folder) = cluster();
    cluster.runtime.script("etcd:1", Script { stop_takes: Duration::from_secs(5), ..Script::default() });
    write(&folder, "etcd:1");
    let (end, task) = cluster.start_with(config(&folder), Vec::new());
    cluster.ready_mirror("etcd:1").await;
    end.cancel();
    task.await.expect("the agent ends");
    write(&folder, "etcd:2");
    let _outage = cluster.api.outage.write().await;
    cluster.start_with(config(&folder), Vec::new());
    for _ in 0..300 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert!(
            cluster.containers().await.iter().filter(|c| c.state == ContainerState::Running).count() <= 1
        );
    }
    assert_eq!(cluster.images().await, ["etcd:2"]);
}

#[tokio::test(start_paused = true)]
async fn a_mirror_stays_ready_when_the_kubelet_restarts() {
    let (cluster, folder) = cluster();
    write_probed(&folder);
    let (end, task) = cluster.start_with(config(&folder), Vec::new());
    let before = cluster.ready_mirror("etcd").await;
    end.cancel();
    task.await.expect("the agent ends");
    // Static pods are found before the API server answers.
    let outage = cluster.api.outage.write().await;
    cluster.start_with(config(&folder), Vec::new());
    tokio::time::sleep(Duration::from_secs(3)).await;
    drop(outage);
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(cluster.mirror(), Some(before));
}

#[tokio::test(start_paused = true)]
async fn a_mirror_is_ready_again_when_its_node_is_heard_again() {
    let (mut cluster, folder) = cluster();
    write_probed(&folder);
    // Watches tell nothing.
    cluster.api.watches_after = Duration::from_secs(3600);
    // So the first kubelet makes the mirror, and the second one lists it.
    let silent = cluster.start_with(config(&folder), Vec::new());
    tokio::time::sleep(Duration::from_secs(30)).await;
    silent.0.cancel();
    silent.1.await.expect("the agent ends");
    cluster.start_with(config(&folder), Vec::new());
    let mut mirror = cluster.ready_mirror("etcd").await;
    let outage = cluster.api.outage.write().await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    let before = condition(&mirror, "Ready").clone();
    let mut conditions = mirror["status"]["conditions"].as_array_mut().expect("conditions").iter_mut();
    conditions.find(|c| c["type"] == "Ready").expect("there")["status"] = json!("False");
    cluster.api.put("pods", mirror);
    drop(outage);
    let began = tokio::time::Instant::now();
    let after = cluster.ready_mirror("etcd").await;
    assert!(began.elapsed() < Duration::from_secs(15), "{:?}", began.elapsed());
    assert_ne!(condition(&after, "Ready")["lastTransitionTime"], before["lastTransitionTime"]);
}
