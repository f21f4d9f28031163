//! Tests of static pods and their mirror pods.

use super::*;

/// Creates a fixture and an empty manifest directory.
fn cluster() -> (KubeletFixture, tempfile::TempDir) {
    (KubeletFixture::new(), tempfile::tempdir().expect("a directory"))
}

fn config(dir: &tempfile::TempDir) -> Config {
    Config { static_pod_path: Some(dir.path().to_owned()), files: PodFilesMode::Skip, ..Config::default() }
}

/// Writes the manifest of a static pod named `etcd`.
fn write_manifest(dir: &tempfile::TempDir, image: &str) {
    let manifest = format!("metadata: {{name: etcd}}\nspec:\n  containers: [{{name: c, image: {image}}}]\n");
    std::fs::write(dir.path().join("etcd.yaml"), manifest).expect("written");
}

impl KubeletFixture {
    fn mirror(&self) -> Option<Value> {
        self.api.get("pods", "default", "etcd-n1")
    }

    async fn ready_mirror(&self, image: &str) -> Value {
        let ready = |p: &Value| {
            condition(p, "Ready")["status"] == "True" && p["spec"]["containers"][0]["image"] == image
        };
        self.wait_for_pod("etcd-n1", "ready", ready).await
    }

    async fn images(&self) -> Vec<String> {
        self.containers().await.into_iter().map(|c| c.image).collect()
    }
}

fn annotation<'a>(pod: &'a Value, name: &str) -> &'a Value {
    &pod["metadata"]["annotations"][format!("kubernetes.io/config.{name}")]
}

#[tokio::test(start_paused = true)]
async fn static_pod_runs_and_gets_mirror_pod() {
    let (cluster, dir) = cluster();
    write_manifest(&dir, "etcd:1");
    cluster.start_with(config(&dir), Vec::new());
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
async fn deleted_mirror_pod_is_recreated_without_restarting_static_pod() {
    let (cluster, dir) = cluster();
    write_manifest(&dir, "etcd:1");
    cluster.start_with(config(&dir), Vec::new());
    let first = cluster.ready_mirror("etcd:1").await;
    let before = cluster.containers().await;
    for grace in [0, 30] {
        let old = cluster.mirror().expect("a mirror")["metadata"]["uid"].clone();
        cluster.api.delete("etcd-n1", grace);
        let again = |p: &Value| p["metadata"]["uid"] != old && condition(p, "Ready")["status"] == "True";
        let mirror = cluster.wait_for_pod("etcd-n1", "another", again).await;
        assert_eq!(mirror["spec"], first["spec"]);
    }
    assert_eq!(cluster.containers().await, before);
}

#[tokio::test(start_paused = true)]
async fn manifest_change_replaces_static_pod_and_removal_deletes_it() {
    let (cluster, dir) = cluster();
    let slow = Script { stop_takes: Duration::from_secs(5), ..Script::default() };
    cluster.runtime.script("etcd:1", slow);
    write_manifest(&dir, "etcd:1");
    cluster.start_with(config(&dir), Vec::new());
    let first = cluster.ready_mirror("etcd:1").await;
    write_manifest(&dir, "etcd:2");
    // The manifest is reread within 20 s, and the old pod then takes 5 s to stop.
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
    std::fs::remove_file(dir.path().join("etcd.yaml")).expect("removed");
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!((cluster.mirror(), cluster.images().await.len()), (None, 0));
}

#[tokio::test(start_paused = true)]
async fn forged_static_pod_annotations_are_ignored() {
    let (cluster, dir) = cluster();
    let with = |name: &str, annotations: Value| {
        let mut pod = pod(name, "Always", json!([{"name": "c", "image": "web"}]));
        pod["metadata"]["annotations"] = annotations;
        cluster.api.put("pods", pod);
    };
    with("orphan", json!({"kubernetes.io/config.mirror": "x", "kubernetes.io/config.source": "file"}));
    with("forged", json!({"kubernetes.io/config.source": "file"}));
    cluster.start_with(config(&dir), Vec::new());
    cluster.wait_for_pod("forged", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    assert_eq!(cluster.api.get("pods", "default", "orphan"), None, "nothing is behind it");
    assert_eq!(cluster.images().await, ["web"]);
    cluster.api.delete("forged", 0);
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert!(cluster.images().await.is_empty(), "the API server decides about it");
}

#[tokio::test(start_paused = true)]
async fn manifest_change_is_detected_by_inotify_and_errors_emit_events() {
    let (cluster, dir) = cluster();
    write_manifest(&dir, "etcd:1");
    let never = Duration::from_secs(1_000_000);
    cluster.start_with(Config { file_check: never, ..config(&dir) }, Vec::new());
    cluster.ready_mirror("etcd:1").await;
    std::fs::write(dir.path().join("etcd.yaml"), "metadata: {name: etcd}\nspec: [").expect("written");
    let messages = || cluster.api.event_messages("InvalidStaticPod");
    for _ in 0..600 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        if !messages().is_empty() {
            break;
        }
    }
    assert!(messages().iter().any(|text| text.contains("etcd.yaml: ")), "{:?}", messages());
    assert_eq!(cluster.images().await, ["etcd:1"], "what runs goes on");
    write_manifest(&dir, "etcd:2");
    cluster.ready_mirror("etcd:2").await;
}

#[tokio::test(start_paused = true)]
async fn static_pod_runs_and_restarts_without_api_server() {
    let (cluster, dir) = cluster();
    write_manifest(&dir, "etcd:1");
    let unreachable = tower::service_fn(async |_: http::Request<kube::client::Body>| {
        Err::<http::Response<kube::client::Body>, _>(std::io::Error::from(
            std::io::ErrorKind::ConnectionRefused,
        ))
    });
    let config = Config { node_name: "n1".to_owned(), ..config(&dir) };
    let runtime: Arc<dyn Runtime> = Arc::new(cluster.runtime.clone());
    let client = kube::Client::new(unreachable, "default");
    let agent =
        Kubelet::new(client, runtime, Vec::new(), cluster.clock, config).expect("a valid configuration");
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
async fn programmatic_static_pods_run_and_are_validated() {
    let cluster = KubeletFixture::new();
    let pod = |name: &str| {
        let spec = json!({"containers": [{"name": "c", "image": "web"}]});
        serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).expect("a pod")
    };
    let config = Config { node_name: "n1".to_owned(), files: PodFilesMode::Skip, ..Config::default() };
    let runtime: Arc<dyn Runtime> = Arc::new(cluster.runtime.clone());
    let agent =
        Kubelet::new(cluster.api.client(), runtime, Vec::new(), cluster.clock, config).expect("valid");
    let agent = agent.with_static_pods([pod("own")]).expect("a valid pod");
    tokio::spawn(agent.run(cluster.shutdown.clone()));
    let mirror = cluster.wait_for_pod("own-n1", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    assert_eq!(annotation(&mirror, "source"), "process");
    let agent = Kubelet::new(
        cluster.api.client(),
        Arc::new(cluster.runtime.clone()),
        Vec::new(),
        cluster.clock,
        Config::default(),
    );
    assert!(agent.expect("valid").with_static_pods([pod("no name")]).is_err());
}

fn write_manifest_with_probes(dir: &tempfile::TempDir) {
    let probe = "{tcpSocket: {port: 80}, initialDelaySeconds: 10}";
    write_manifest(dir, &format!("etcd, readinessProbe: {probe}, startupProbe: {probe}"));
}

#[tokio::test(start_paused = true)]
async fn manifest_changed_while_kubelet_down_stops_old_pod_first() {
    let (cluster, dir) = cluster();
    cluster.runtime.script("etcd:1", Script { stop_takes: Duration::from_secs(5), ..Script::default() });
    write_manifest(&dir, "etcd:1");
    let (stop, task) = cluster.start_with(config(&dir), Vec::new());
    cluster.ready_mirror("etcd:1").await;
    stop.cancel();
    task.await.expect("the agent ends");
    write_manifest(&dir, "etcd:2");
    let _outage = cluster.api.outage.write().await;
    cluster.start_with(config(&dir), Vec::new());
    for _ in 0..300 {
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert!(
            cluster.containers().await.iter().filter(|c| c.state == ContainerState::Running).count() <= 1
        );
    }
    assert_eq!(cluster.images().await, ["etcd:2"]);
}

/// Sleeps on the paused clock. That clock stands still while any task is busy, so a thread enforces a deadline.
async fn sleep_unless_livelocked(duration: Duration) {
    let (_finished, finishing) = std::sync::mpsc::channel::<()>();
    let (expire, expired) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || expire.send(finishing.recv_timeout(Duration::from_secs(60))));

    tokio::select! {
        () = tokio::time::sleep(duration) => {}
        _ = expired => panic!("the kubelet never becomes idle"),
    }
}

#[tokio::test(start_paused = true)]
async fn static_pod_whose_manifest_returns_waits_for_its_orphan_cleanup() {
    let (cluster, dir) = cluster();
    cluster.runtime.script("etcd:1", Script { stop_takes: Duration::from_secs(5), ..Script::default() });
    write_manifest(&dir, "etcd:1");
    let (stop, task) = cluster.start_with(config(&dir), Vec::new());
    cluster.ready_mirror("etcd:1").await;
    stop.cancel();
    task.await.expect("the agent ends");

    // The next kubelet finds an orphan, and gives it a second to stop.
    std::fs::remove_file(dir.path().join("etcd.yaml")).expect("removed");
    cluster.start_with(Config { file_check: Duration::from_millis(100), ..config(&dir) }, Vec::new());
    tokio::time::sleep(Duration::from_millis(500)).await;
    let orphan = cluster.containers().await.remove(0);
    assert_eq!(orphan.state, ContainerState::Running);

    write_manifest(&dir, "etcd:1");
    sleep_unless_livelocked(Duration::from_secs(30)).await;

    let containers = cluster.containers().await;
    let [container] = containers.as_slice() else { panic!("{containers:?}") };
    assert_ne!(container.id, orphan.id);
    assert_eq!((container.state, container.attempt), (ContainerState::Running, 0));
}

#[tokio::test(start_paused = true)]
async fn mirror_pod_stays_ready_across_kubelet_restart() {
    let (cluster, dir) = cluster();
    write_manifest_with_probes(&dir);
    let (stop, task) = cluster.start_with(config(&dir), Vec::new());
    let before = cluster.ready_mirror("etcd").await;
    stop.cancel();
    task.await.expect("the agent ends");
    // The static pods are loaded before the API server responds.
    let outage = cluster.api.outage.write().await;
    cluster.start_with(config(&dir), Vec::new());
    tokio::time::sleep(Duration::from_secs(3)).await;
    drop(outage);
    tokio::time::sleep(Duration::from_secs(120)).await;
    assert_eq!(cluster.mirror(), Some(before));
}

#[tokio::test(start_paused = true)]
async fn mirror_pod_becomes_ready_after_node_reconnects() {
    let (mut cluster, dir) = cluster();
    write_manifest_with_probes(&dir);
    // Delay watch events for longer than the test runs.
    cluster.api.watch_delay = Duration::from_secs(3600);
    // Without watch events, the first kubelet creates the mirror pod and the second one learns of it from its
    // initial list.
    let silent = cluster.start_with(config(&dir), Vec::new());
    tokio::time::sleep(Duration::from_secs(30)).await;
    silent.0.cancel();
    silent.1.await.expect("the agent ends");
    cluster.start_with(config(&dir), Vec::new());
    let mut mirror = cluster.ready_mirror("etcd").await;
    let outage = cluster.api.outage.write().await;
    tokio::time::sleep(Duration::from_secs(60)).await;
    let before = condition(&mirror, "Ready").clone();
    let mut conditions = mirror["status"]["conditions"].as_array_mut().expect("conditions").iter_mut();
    conditions.find(|c| c["type"] == "Ready").expect("there")["status"] = json!("False");
    cluster.api.put("pods", mirror);
    drop(outage);
    let started = tokio::time::Instant::now();
    let after = cluster.ready_mirror("etcd").await;
    assert!(started.elapsed() < Duration::from_secs(15), "{:?}", started.elapsed());
    assert_ne!(condition(&after, "Ready")["lastTransitionTime"], before["lastTransitionTime"]);
}

#[tokio::test(start_paused = true)]
async fn static_pod_survives_unreadable_manifests_across_restart() {
    let faults: [fn(&std::path::Path) -> std::io::Result<()>; 4] = [
        |file| std::fs::write(file, ""),
        |file| std::fs::write(file, "spec: ["),
        |file| std::fs::remove_file(file).and_then(|()| std::os::unix::fs::symlink("unmounted", file)),
        |file| std::fs::remove_dir_all(file.with_file_name("")),
    ];
    for (index, fault) in faults.into_iter().enumerate() {
        let (cluster, dir) = cluster();
        let file = dir.path().join("etcd.yaml");
        write_manifest(&dir, "etcd:1");
        let (stop, task) = cluster.start_with(config(&dir), Vec::new());
        let before = (Some(cluster.ready_mirror("etcd:1").await), cluster.containers().await);

        fault(&file).expect("changed");
        tokio::time::sleep(Duration::from_secs(60)).await;
        stop.cancel();
        task.await.expect("the agent ends");
        cluster.start_with(config(&dir), Vec::new());
        tokio::time::sleep(Duration::from_secs(120)).await;
        assert!((cluster.mirror(), cluster.containers().await) == before, "fault {index}");

        std::fs::remove_file(&file).or_else(|_| std::fs::create_dir(&dir)).expect("an empty directory");
        tokio::time::sleep(Duration::from_secs(120)).await;
        assert_eq!((cluster.mirror(), cluster.images().await.len()), (None, 0), "fault {index}");
    }
}
