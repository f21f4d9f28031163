//! Tests of read-only mounts and mount propagation between host and container.

use std::ffi::CStr;
use std::fs;
use std::path::{Path, PathBuf};

use kube_node::seam::{Mount, MountPropagation, Runtime};
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_change, unmount};

use super::node::{NodeFixture, shell_container, skip};

/// A tmpfs on the host with a second tmpfs mounted at `inner`.
struct NestedMounts(PathBuf);

impl NestedMounts {
    fn new(node: &NodeFixture) -> Self {
        let dir = node.dir.path().join("tree");
        fs::create_dir(&dir).unwrap();
        tmpfs(&dir);
        mount_change(&dir, MountPropagationFlags::SHARED).unwrap();
        fs::create_dir(dir.join("inner")).unwrap();
        tmpfs(&dir.join("inner"));
        Self(dir)
    }

    fn mount(&self) -> Mount {
        Mount { host_path: self.0.clone(), container_path: "/tree".into(), ..Mount::default() }
    }
}

impl Drop for NestedMounts {
    fn drop(&mut self) {
        unmount(&self.0, UnmountFlags::DETACH).unwrap();
    }
}

fn tmpfs(path: &Path) {
    mount("tmpfs", path, "tmpfs", MountFlags::empty(), None::<&CStr>).unwrap();
}

#[tokio::test]
async fn as_root_read_only_mount_is_recursive_only_on_request() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let tree = NestedMounts::new(&node);
    let attempt =
        "touch /tree/x 2>/dev/null && echo outer; touch /tree/inner/x 2>/dev/null && echo inner; true";
    for (name, read_only, recursive, expected) in [
        ("rw", false, false, &["outer", "inner"][..]),
        ("ro", true, false, &["inner"]),
        ("rro", true, true, &[]),
    ] {
        let mut config = shell_container(name, attempt);
        config.mounts = vec![Mount { read_only, recursive_read_only: recursive, ..tree.mount() }];
        assert_eq!(node.output(&pod, config).await, expected, "{name}");
    }
    drop(tree);
    node.finish().await;
}

#[tokio::test]
async fn as_root_mount_propagation_follows_configured_mode() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let tree = NestedMounts::new(&node);
    fs::create_dir(tree.0.join("in")).unwrap();
    let text = "mkdir /tree/$0; mount -t tmpfs none /tree/$0 && echo up
        while ! test -e /tree/go; do sleep 0.02; done; test -e /tree/in/file && echo arrived; true";
    let mut containers = Vec::new();
    for (name, propagation) in [
        ("private", MountPropagation::Private),
        ("slave", MountPropagation::HostToContainer),
        ("shared", MountPropagation::Bidirectional),
    ] {
        let mut config = shell_container(name, text);
        config.command.push(name.into());
        config.linux.security.privileged = true;
        config.mounts = vec![Mount { propagation, ..tree.mount() }];
        let id = node.run(&pod, config).await;
        node.wait_for_log(&id, "up").await;
        containers.push((name, id));
    }
    let mounted = |name: &str| {
        let end = format!(" {} ", tree.0.join(name).display());
        fs::read_to_string("/proc/self/mountinfo").unwrap().contains(&end)
    };
    assert_eq!(["private", "slave", "shared"].map(mounted), [false, false, true]);
    tmpfs(&tree.0.join("in"));
    fs::write(tree.0.join("in/file"), "").unwrap();
    fs::write(tree.0.join("go"), "").unwrap();
    for (name, id) in &containers {
        node.wait_for_exit(id).await;
        let arrived = node.log(id).await.iter().any(|line| line.ends_with("arrived"));
        assert_eq!(arrived, *name != "private", "{name}");
        node.runtime.remove_container(id).await.unwrap();
    }
    drop(tree);
    node.finish().await;
}

#[tokio::test]
async fn as_root_bidirectional_mount_of_private_source_is_refused() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let tree = NestedMounts::new(&node);
    mount_change(&tree.0, MountPropagationFlags::PRIVATE).unwrap();
    let mut config = shell_container("c", "true");
    config.mounts = vec![Mount { propagation: MountPropagation::Bidirectional, ..tree.mount() }];
    let error = node.runtime.create_container(&pod.0, &config, &pod.1).await.unwrap_err().to_string();
    assert!(error.contains("is not a shared mount"), "{error}");
    drop(tree);
    node.finish().await;
}
