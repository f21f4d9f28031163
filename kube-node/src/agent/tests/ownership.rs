//! Tests of directories that the kubelet shares with another kubelet or inherits from an earlier version.

use std::{fs, os::unix::net::UnixListener, path::Path};

use super::*;
use crate::seam::{PodRef, SandboxConfig};

/// A wait that is long enough for several rounds of orphaned pod cleanup.
const CLEANUP_WAIT: Duration = Duration::from_secs(300);

fn config(dir: &Path) -> Config {
    Config { root_dir: dir.join("root"), log_dir: dir.join("logs"), ..Config::default() }
}

/// Writes an `emptyDir` volume and a container log for a pod, as any kubelet would.
fn write_pod_files(dir: &Path, uid: &str) {
    for subdir in
        [format!("root/pods/{uid}/volumes/kubernetes.io~empty-dir/d"), format!("logs/default_p_{uid}/c")]
    {
        fs::create_dir_all(dir.join(&subdir)).expect("a folder");
        fs::write(dir.join(subdir).join("0.log"), "data").expect("a file");
    }
}

/// Lists the names of the pod directories, the log directories and the ownership records.
fn remaining_files(dir: &Path) -> [Vec<String>; 3] {
    ["root/pods", "logs", "root/owners/fake/n1"].map(|subdir| {
        let entries = fs::read_dir(dir.join(subdir)).into_iter().flatten().flatten();
        let mut names: Vec<String> =
            entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.retain(|name| !name.starts_with('.'));
        names.sort();
        names
    })
}

#[tokio::test(start_paused = true)]
async fn orphan_cleanup_keeps_other_kubelets_pods_and_sockets() {
    let mut cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().expect("a directory");
    write_pod_files(dir.path(), "before");
    fs::create_dir(dir.path().join("root/device-plugins")).expect("a folder");
    let socket = dir.path().join("root/device-plugins/kubelet.sock");
    let other_listener = UnixListener::bind(&socket).expect("a socket");
    let (stop, task) = cluster.start_with(config(dir.path()), Vec::new());
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.wait_for_pod("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    write_pod_files(dir.path(), "later");
    write_pod_files(dir.path(), "uid-web");
    tokio::time::sleep(CLEANUP_WAIT).await;
    stop.cancel();
    task.await.expect("the agent ends");
    // The next kubelet has an empty runtime, so only the pod's file in `owners/` shows that the pod belongs
    // to this kubelet.
    cluster.api.delete("web", 0);
    cluster.runtime = FakeRuntime::new(cluster.clock, Vec::new());
    cluster.start_with(config(dir.path()), Vec::new());
    tokio::time::sleep(CLEANUP_WAIT).await;
    assert_eq!(
        remaining_files(dir.path()),
        [vec!["before", "later"], vec!["default_p_before", "default_p_later"], vec![]]
    );
    drop(other_listener);
    assert!(
        socket.exists() && std::os::unix::net::UnixStream::connect(socket).is_err(),
        "it is still theirs"
    );
}

#[tokio::test(start_paused = true)]
async fn orphan_cleanup_removes_pods_left_by_older_kubelet_version() {
    let cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().expect("a directory");
    for uid in ["running", "gone", "noted"] {
        write_pod_files(dir.path(), uid);
    }
    let other = dir.path().join("root/owners/fake/n2");
    fs::create_dir_all(&other).expect("a folder");
    fs::write(other.join("noted"), "").expect("a note");
    let pod = PodRef { uid: "running".into(), ..PodRef::default() };
    cluster.runtime.run_sandbox(&SandboxConfig { pod, ..SandboxConfig::default() }).await.expect("a sandbox");
    cluster.start_with(config(dir.path()), Vec::new());
    tokio::time::sleep(CLEANUP_WAIT).await;
    assert_eq!(remaining_files(dir.path()), [vec!["noted"], vec!["default_p_noted"], vec![]]);
    assert_eq!(cluster.runtime.sandboxes(&SandboxFilter::default()).await.expect("sandboxes"), []);
}

#[tokio::test(start_paused = true)]
async fn orphan_cleanup_removes_leftover_static_pod_identified_by_mirror_pod() {
    let cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().expect("a directory");
    for uid in ["hash", "other"] {
        write_pod_files(dir.path(), uid);
    }
    let mut mirror = pod("etcd-n1", "Always", json!([{"name": "c", "image": "web"}]));
    mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "hash"});
    cluster.api.put("pods", mirror);
    cluster.start_with(config(dir.path()), Vec::new());
    tokio::time::sleep(CLEANUP_WAIT).await;
    assert_eq!(remaining_files(dir.path()), [vec!["other"], vec!["default_p_other"], vec![]]);
}

#[tokio::test(start_paused = true)]
async fn kubelet_in_shared_directories_keeps_foreign_files_and_mode() {
    let cluster = KubeletFixture::new();
    let dir = tempfile::tempdir().expect("a directory");
    let foreign =
        ["root/pods/web.yaml", "root/pods/whales/1.jpg", "logs/my_shop_logs/access.log", "root/www/a"];
    let foreign = foreign.map(|name| dir.path().join(name));
    for path in &foreign {
        fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
        fs::write(path, "mine").expect("a file");
    }
    let permissions = || fs::metadata(dir.path().join("root")).expect("the root").permissions();
    let before = permissions();

    // A pod without a record makes the kubelet adopt what an earlier version left.
    write_pod_files(dir.path(), "running");
    let pod = PodRef { uid: "running".into(), ..PodRef::default() };
    cluster.runtime.run_sandbox(&SandboxConfig { pod, ..SandboxConfig::default() }).await.expect("a sandbox");
    cluster.start_with(config(dir.path()), Vec::new());
    tokio::time::sleep(CLEANUP_WAIT).await;

    assert_eq!(remaining_files(dir.path()), [vec!["web.yaml", "whales"], vec!["my_shop_logs"], vec![]]);
    assert_eq!(permissions(), before);
}
