//! Tests of the runtime's on-disk state: its permissions, and recovery when it is corrupt.

use std::fs;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kube_node::internal::image::{ImageFile, Source};
use kube_node::seam::{ContainerFilter, ContainerState, Runtime, SandboxFilter};

use super::node::{IMAGE, NodeFixture, build_image_with, shell_container, skip};

/// Returns the `/proc` paths of a sandbox's container processes.
fn processes(sandbox: &Path) -> Vec<String> {
    let state = fs::read_to_string(sandbox.join("state.json")).unwrap();
    let state: serde_json::Value = serde_json::from_str(&state).unwrap();
    let containers = state["containers"].as_array().unwrap().iter();
    containers.map(|container| format!("/proc/{}", container["pid"])).collect()
}

#[tokio::test]
async fn as_root_corrupt_state_file_stops_its_sandbox_or_container() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let lost = node.sandbox("lost").await;
    let kept = node.sandbox("kept").await;
    let long_running = |name| shell_container(name, "echo up; sleep 1000");
    let first = node.run(&lost, long_running("c")).await;
    let damaged = node.run(&kept, long_running("damaged")).await;
    let whole = node.run(&kept, long_running("whole")).await;
    for id in [&first, &damaged, &whole] {
        node.wait_for_log(id, "up").await;
    }
    let sandboxes = node.dir.path().join("sandboxes");
    let lost_processes = processes(&sandboxes.join(&lost.0.0));
    let kept_processes = processes(&sandboxes.join(&kept.0.0));
    let node = node
        .restart_after(|| {
            fs::write(sandboxes.join(&lost.0.0).join("sandbox.json"), "").unwrap();
            let container = sandboxes.join(&kept.0.0).join("containers").join(&damaged.0);
            fs::write(container.join("container.json"), "{\"id\": ").unwrap();
        })
        .await;
    let left = node.runtime.sandboxes(&SandboxFilter::default()).await.unwrap();
    assert_eq!(left.iter().map(|sandbox| &sandbox.id).collect::<Vec<_>>(), [&kept.0]);
    let left = node.runtime.containers(&ContainerFilter::default()).await.unwrap();
    assert_eq!(left.iter().map(|container| &container.id).collect::<Vec<_>>(), [&whole]);
    let runs = |path: &String| Path::new(path).exists();
    assert!(!lost_processes.iter().any(runs), "a container of the lost sandbox runs");
    assert_eq!(kept_processes.iter().map(runs).collect::<Vec<_>>(), [false, true]);
    assert_eq!(fs::read_dir(node.dir.path().join("damaged")).unwrap().count(), 2, "both are put aside");
    // The pod whose state file was corrupt can be created again.
    let again = node.sandbox("lost").await;
    assert_eq!(node.output(&again, shell_container("again", "echo again")).await, ["again"]);
    node.finish().await;
}

#[tokio::test]
async fn as_root_unwritable_state_files_do_not_block_pod_lifecycle() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("full").await;
    let dir = node.dir.path().join("sandboxes").join(&pod.0.0);
    for name in [".sandbox.json.tmp", ".state.json.tmp"] {
        // A directory in place of the temporary file makes every write fail.
        fs::create_dir(dir.join(name)).unwrap();
    }
    let id = node.run(&pod, shell_container("c", "echo up; sleep 1000")).await;
    assert_eq!(node.status(&id).await.state, ContainerState::Running, "it runs, and is known to");
    node.runtime.stop_container(&id, Duration::ZERO, None).await.unwrap();
    node.runtime.remove_container(&id).await.unwrap();
    node.runtime.stop_sandbox(&pod.0).await.unwrap();
    node.runtime.remove_sandbox(&pod.0).await.unwrap();
    assert!(!dir.exists());
    node.finish().await;
}

/// Collects the paths under a directory that group or others can access, except those that are mounted into
/// containers.
fn collect_accessible_paths(dir: &Path, found: &mut Vec<PathBuf>) {
    const MOUNTED: [&str; 5] = ["upper", "rootfs", "shm", "resolv.conf", "hostname"];
    for entry in fs::read_dir(dir).unwrap().flatten() {
        let kind = entry.file_type().unwrap();
        let path = entry.path();
        if MOUNTED.iter().any(|name| path.ends_with(name)) || kind.is_symlink() {
            continue;
        }
        if entry.metadata().unwrap().permissions().mode() & 0o077 != 0 {
            found.push(path.clone());
        }
        if kind.is_dir() && !kind.is_socket() && !path.ends_with("work") {
            collect_accessible_paths(&path, found);
        }
    }
}

#[tokio::test]
async fn as_root_security_other_users_cannot_read_state_or_run_image_binaries() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let setuid =
        ImageFile { path: "/bin/setuid".into(), source: Source::Host("/bin/true".into()), mode: 0o4755 };
    build_image_with(&node.runtime, IMAGE, vec![setuid]).await;
    let data = node.dir.path().to_owned();
    // Make the data directory world-readable, as an older version left it.
    let node =
        node.restart_after(|| fs::set_permissions(&data, fs::Permissions::from_mode(0o755)).unwrap()).await;
    let pod = node.sandbox("web").await;
    let mut config = shell_container("c", "echo $SECRET; cat /etc/resolv.conf >/dev/null && ls /bin/setuid");
    config.envs = vec![("SECRET".into(), "known".into())];
    config.linux.security.run_as_user = Some(33);
    assert_eq!(node.output(&pod, config).await, ["known", "/bin/setuid"], "containers of other users work");
    let program =
        fs::read_dir(data.join("layers")).unwrap().flatten().map(|layer| layer.path().join("bin/setuid"));
    let program = program.into_iter().find(|path| path.exists()).unwrap();
    let by_others =
        |program: &Path, args: &[&Path]| Command::new(program).args(args).uid(65534).gid(65534).output();
    assert!(by_others(&program, &[]).is_err());
    assert!(by_others(Path::new("/bin/ls"), &[&data]).unwrap().stdout.is_empty());
    let mut open = Vec::new();
    collect_accessible_paths(&data.join("sandboxes"), &mut open);
    assert_eq!(open, Vec::<PathBuf>::new());
    node.finish().await;
}
