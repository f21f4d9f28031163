//! Tests of container log rotation and of log cleanup for deleted pods.

use std::io::Write;

use super::*;

#[tokio::test(start_paused = true)]
async fn oversized_container_log_is_rotated() {
    let cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().expect("a directory");
    let root_dir = dir.path().join("root");
    let log_dir = dir.path().join("logs");
    cluster.runtime.script("web", Script { logs: vec!["hello".to_owned()], ..Script::default() });
    let config = Config { root_dir, log_dir, container_log_max_size: 1000, ..Config::default() };
    cluster.start_with(Config { container_log_max_files: 3, ..config }, Vec::new());
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    let path = cluster.containers().await[0].log_path.clone();
    let files = || std::fs::read_dir(path.parent().expect("a folder")).expect("a folder").count();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(files(), 1, "it is short");
    for rotations in 1..5 {
        let mut file = std::fs::OpenOptions::new().append(true).open(&path).expect("the log");
        file.write_all(&[b'x'; 1001]).expect("written");
        // Log sizes are checked every 10 s.
        tokio::time::sleep(Duration::from_secs(11)).await;
        assert_eq!(std::fs::metadata(&path).expect("the log").len(), 0, "a new one");
        assert_eq!(files(), (1 + rotations).min(3));
    }
}

#[tokio::test(start_paused = true)]
async fn logs_are_removed_with_their_pod() {
    let cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().expect("a directory");
    let root_dir = dir.path().join("root");
    let log_dir = dir.path().join("logs");
    std::fs::create_dir_all(log_dir.join("somebody-elses")).expect("a folder");
    let script = |run_for| Script { logs: vec!["hello".to_owned()], run_for, ..Script::default() };
    cluster.runtime.script("web", script(None));
    cluster.runtime.script("job", script(Some(Duration::from_secs(1))));
    cluster.start_with(Config { root_dir, log_dir: log_dir.clone(), ..Config::default() }, Vec::new());
    for (name, policy, image) in
        [("web", "Always", "web"), ("gone", "Always", "web"), ("job", "Never", "job")]
    {
        cluster.api.put("pods", pod(name, policy, json!([{"name": "c", "image": image}])));
    }
    cluster.wait_for_pod("gone", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    cluster.wait_for_pod("job", "done", |p| phase(p) == "Succeeded").await;
    let names = || {
        let entries =
            std::fs::read_dir(&log_dir).expect("the logs").map(|entry| entry.expect("an entry").file_name());
        let mut names: Vec<String> = entries.map(|name| name.into_string().expect("a name")).collect();
        names.sort();
        names
    };
    cluster.api.delete("gone", 0);
    tokio::time::sleep(Duration::from_secs(200)).await;
    assert_eq!(names(), ["default_job_uid-job", "default_web_uid-web", "somebody-elses"]);
    assert!(log_dir.join("default_job_uid-job/c/0.log").exists(), "a pod that is done is still there");
}

#[tokio::test(start_paused = true)]
async fn kubelet_without_log_dir_sends_no_log_path() {
    let cluster = KubeletFixture::new();
    cluster.runtime.script("web", Script { logs: vec!["hello".to_owned()], ..Script::default() });
    // This runtime refuses a log path without a log directory.
    cluster.start_minimal(Config { log_dir: std::path::PathBuf::new(), ..Config::default() });
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;

    let id = cluster.containers().await[0].id.clone();
    let runtime: &dyn Runtime = &cluster.runtime;
    let lines = runtime.logs(&id).await.expect("a log");
    assert!(lines.iter().any(|line| line.contains("stdout F hello")), "{lines:?}");
}
