//! Directories that this kubelet shares with another kubelet, or has from an earlier version.

use std::{fs, os::unix::net::UnixListener, path::Path};

use super::*;
use crate::seam::{PodRef, SandboxConfig};

/// Long enough for several audits.
const AUDITS: Duration = Duration::from_secs(300);

fn config(folder: &Path) -> Config {
    Config { root_dir: folder.join("root"), log_dir: folder.join("logs"), ..Config::default() }
}

/// Writes an `emptyDir` and a log as any kubelet does.
fn leave(folder: &Path, uid: &str) {
    for place in
        [format!("root/pods/{uid}/volumes/kubernetes.io~empty-dir/d"), format!("logs/default_p_{uid}/c")]
    {
        fs::create_dir_all(folder.join(&place)).expect("a folder");
        fs::write(folder.join(place).join("file"), "data").expect("a file");
    }
}

/// The names of the pods' directories, of their logs and of the kubelet's notes.
fn left(folder: &Path) -> [Vec<String>; 3] {
    ["root/pods", "logs", "root/owners/fake/n1"].map(|place| {
        let entries = fs::read_dir(folder.join(place)).into_iter().flatten().flatten();
        let mut names: Vec<String> =
            entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
        names.retain(|name| !name.starts_with('.'));
        names.sort();
        names
    })
}

#[tokio::test(start_paused = true)]
async fn pods_and_sockets_of_another_kubelet_stay_and_the_agents_own_go() {
    let (mut cluster, folder) = (Cluster::new(), tempfile::tempdir().expect("a directory"));
    leave(folder.path(), "before");
    fs::create_dir(folder.path().join("root/device-plugins")).expect("a folder");
    let socket = folder.path().join("root/device-plugins/kubelet.sock");
    let theirs = UnixListener::bind(&socket).expect("a socket");
    let (end, task) = cluster.start_with(config(folder.path()), Vec::new());
    cluster.api.put("pods", pod("web", "Always", json!([{"name": "c", "image": "web"}])));
    cluster.until("web", "ready", |p| condition(p, "Ready")["status"] == "True").await;
    leave(folder.path(), "later");
    leave(folder.path(), "uid-web");
    tokio::time::sleep(AUDITS).await;
    end.cancel();
    task.await.expect("the agent ends");
    // The next process has an empty runtime, so only the note tells whose the pod was.
    cluster.api.delete("web", 0);
    cluster.runtime = FakeRuntime::new(cluster.clock, Vec::new());
    cluster.start_with(config(folder.path()), Vec::new());
    tokio::time::sleep(AUDITS).await;
    assert_eq!(
        left(folder.path()),
        [vec!["before", "later"], vec!["default_p_before", "default_p_later"], vec![]]
    );
    drop(theirs);
    assert!(
        socket.exists() && std::os::unix::net::UnixStream::connect(socket).is_err(),
        "it is still theirs"
    );
}

#[tokio::test(start_paused = true)]
async fn what_a_version_without_notes_has_left_is_removed() {
    let (cluster, folder) = (Cluster::new(), tempfile::tempdir().expect("a directory"));
    ["running", "gone", "noted"].into_iter().for_each(|uid| leave(folder.path(), uid));
    let other = folder.path().join("root/owners/fake/n2");
    fs::create_dir_all(&other).expect("a folder");
    fs::write(other.join("noted"), "").expect("a note");
    let pod = PodRef { uid: "running".into(), ..PodRef::default() };
    cluster.runtime.run_sandbox(&SandboxConfig { pod, ..SandboxConfig::default() }).await.expect("a sandbox");
    cluster.start_with(config(folder.path()), Vec::new());
    tokio::time::sleep(AUDITS).await;
    assert_eq!(left(folder.path()), [vec!["noted"], vec!["default_p_noted"], vec![]]);
    assert_eq!(cluster.runtime.sandboxes(&SandboxFilter::default()).await.expect("sandboxes"), []);
}

#[tokio::test(start_paused = true)]
async fn a_mirror_tells_whose_an_old_static_pod_was() {
    let (cluster, folder) = (Cluster::new(), tempfile::tempdir().expect("a directory"));
    ["hash", "other"].into_iter().for_each(|uid| leave(folder.path(), uid));
    let mut mirror = pod("etcd-n1", "Always", json!([{"name": "c", "image": "web"}]));
    mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "hash"});
    cluster.api.put("pods", mirror);
    cluster.start_with(config(folder.path()), Vec::new());
    tokio::time::sleep(AUDITS).await;
    assert_eq!(left(folder.path()), [vec!["other"], vec!["default_p_other"], vec![]]);
}
