//! Tests of the runtime features that disk pressure eviction relies on.

use std::{fs, os::fd::OwnedFd};

use kube_node::seam::{ContainerFilter, Runtime, StatsScope};
use rustix::fs::{Mode, OFlags, mkdirat, openat};

use super::node::{IMAGE, NodeFixture, shell_container, skip};

#[tokio::test]
async fn as_root_deeply_nested_writable_layer_is_measured_and_removed() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("p").await;
    let id = node.run(&pod, shell_container("c", "echo up")).await;
    node.wait_for_exit(&id).await;
    let dir = node.dir.path().join("sandboxes").join(&pod.0.0).join("containers").join(&id.0);
    let mut parent = OwnedFd::from(fs::File::open(dir.join("upper")).unwrap());
    for _ in 0..30_000 {
        mkdirat(&parent, "d", Mode::RWXU).unwrap();
        parent = openat(&parent, "d", OFlags::DIRECTORY, Mode::empty()).unwrap();
    }
    drop(parent);
    let stats =
        node.seam().stats(&ContainerFilter::by_id(id.clone()), StatsScope::WritableLayer).await.unwrap();
    assert!(stats[0].writable_layer.inodes_used > 1000);
    node.runtime.remove_container(&id).await.unwrap();
    assert!(!dir.exists());
    node.finish().await;
}

#[tokio::test]
async fn as_root_image_prune_frees_layers_after_last_container() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let images = node.runtime.images();
    let pod = node.sandbox("p").await;
    let layers = images.usage().await.unwrap().image_fs.unwrap();
    let id = node.run(&pod, shell_container("c", "echo up")).await;
    images.remove(IMAGE).await.unwrap();
    assert_ne!(fs::read_dir(&layers).unwrap().count(), 0);
    node.runtime.remove_container(&id).await.unwrap();
    images.prune().await.unwrap();
    assert_eq!(fs::read_dir(&layers).unwrap().count(), 0);
    node.finish().await;
}
