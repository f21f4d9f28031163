//! Tests of data directories that are copied, moved, or shared with a user's files.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use kube_node::network::{NetworkConfig, RoutedNetwork};
use kube_node::runtime::embedded::{EmbeddedConfig, EmbeddedRuntime};
use kube_node::seam::{ContainerFilter, ContainerId, ContainerState, Runtime};

use super::node::{NodeFixture, shell_container, skip};

async fn open(node: &NodeFixture, dir: &Path) -> kube_node::Result<EmbeddedRuntime> {
    let mut network = NetworkConfig::new(dir.join("network"));
    network.host_netns = Some(node.host.path.clone());
    let network = Arc::new(RoutedNetwork::open(network)?);
    EmbeddedRuntime::open(EmbeddedConfig::new(dir.to_owned(), network)).await
}

fn copy_sandboxes(node: &NodeFixture) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    let status =
        Command::new("cp").arg("-ax").arg(node.dir.path().join("sandboxes")).arg(copy.path()).status();
    assert!(status.unwrap().success());
    copy
}

async fn is_running(runtime: &dyn Runtime, id: &ContainerId) -> bool {
    let output = runtime.exec_sync(id, &["hostname".to_owned()], Duration::from_secs(60)).await;
    output.is_ok_and(|output| output.stdout == b"web\n")
}

#[tokio::test]
async fn as_root_copied_data_dir_is_refused_and_moved_one_adopts_its_pods() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let id = node.run(&pod, shell_container("c", "sleep 1000")).await;
    let copy = copy_sandboxes(&node);

    let error = open(&node, copy.path()).await.map(drop).unwrap_err().to_string();
    assert!(error.contains("is a copy of"), "{error}");

    let moved = node.dir.path().with_extension("moved");
    fs::rename(node.dir.path(), &moved).unwrap();
    let is_copy_refused = open(&node, copy.path()).await.is_err();
    let adopter = open(&node, &moved).await.unwrap();
    let adopted = adopter.containers(&ContainerFilter::default()).await.unwrap();
    let can_exec = is_running(&adopter, &id).await;
    let next = adopter.create_container(&pod.0, &shell_container("next", "true"), &pod.1).await;
    fs::rename(&moved, node.dir.path()).unwrap();

    assert!(is_copy_refused);
    assert_eq!((&adopted[0].id, adopted[0].state), (&id, ContainerState::Running));
    assert!(can_exec);
    assert!(next.unwrap_err().to_string().contains("has moved"), "the pod needs a new sandbox");
    node.finish().await;
}

#[tokio::test]
async fn as_root_logs_are_found_and_rotated_in_moved_data_dir() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let id = node.run(&pod, shell_container("c", "echo one; sleep 1000")).await;
    node.wait_for_log(&id, "one").await;

    let moved = node.dir.path().with_extension("moved");
    fs::rename(node.dir.path(), &moved).unwrap();
    let adopter = open(&node, &moved).await.unwrap();
    let log = adopter.containers(&ContainerFilter::default()).await.unwrap().remove(0).log_path;
    let text = fs::read_to_string(&log);

    let rotated = fs::rename(&log, log.with_extension("log.1"));
    <dyn Runtime>::reopen_log(&adopter, &id).await.unwrap();
    let is_reopened = log.starts_with(&moved) && log.exists();
    let is_former_dir_back = fs::remove_dir_all(node.dir.path()).is_ok();
    fs::rename(&moved, node.dir.path()).unwrap();

    assert!(text.unwrap().ends_with(" one\n"));
    assert!(rotated.is_ok() && is_reopened);
    assert!(!is_former_dir_back);
    node.finish().await;
}

#[tokio::test]
async fn as_root_stale_copy_of_data_dir_spares_newer_sandbox_of_same_pod() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let old = node.sandbox("web").await;
    let copy = copy_sandboxes(&node);
    node.runtime.remove_sandbox(&old.0).await.unwrap();
    let stale = open(&node, copy.path()).await.unwrap();

    let new = node.sandbox("web").await;
    let id = node.run(&new, shell_container("c", "sleep 1000")).await;
    stale.remove_sandbox(&old.0).await.unwrap();

    assert!(is_running(&node.runtime, &id).await);
    node.finish().await;
}

#[tokio::test]
async fn as_root_shared_data_dir_keeps_its_mode_and_files() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    for (foreign, mode, is_accepted) in
        [("www/site", 0o755, true), ("tmp/export", 0o755, false), ("sandboxes/play", 0o700, true)]
    {
        let dir = tempfile::tempdir().unwrap();
        let mode_of = |name| fs::metadata(dir.path().join(name)).unwrap().permissions().mode() & 0o777;
        fs::create_dir_all(dir.path().join(foreign)).unwrap();
        fs::set_permissions(&dir, fs::Permissions::from_mode(mode)).unwrap();

        assert_eq!(open(&node, dir.path()).await.is_ok(), is_accepted, "{foreign}");
        assert!(dir.path().join(foreign).exists(), "{foreign}");
        assert_eq!(mode_of(""), mode, "{foreign}");
        assert!(!is_accepted || mode & mode_of("layers") == 0o700, "{foreign}: images are private");
    }
    node.finish().await;
}
