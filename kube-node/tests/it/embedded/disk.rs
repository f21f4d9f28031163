//! What disk eviction needs of the runtime.

use std::{fs, os::fd::OwnedFd};

use kube_node::seam::Runtime;
use rustix::fs::{Mode, OFlags, mkdirat, openat};

use super::node::{IMAGE, Node, script, skip};

#[tokio::test]
async fn root_a_deeply_nested_writable_layer_is_counted_and_removed() {
    if skip() {
        return;
    }
    let node = Node::start().await;
    let pod = node.sandbox("p").await;
    let id = node.run(&pod, script("c", "echo up")).await;
    node.ended(&id).await;
    let dir = node.dir.path().join("sandboxes").join(&pod.0.0).join("containers").join(&id.0);
    let mut parent = OwnedFd::from(fs::File::open(dir.join("upper")).unwrap());
    for _ in 0..30_000 {
        mkdirat(&parent, "d", Mode::RWXU).unwrap();
        parent = openat(&parent, "d", OFlags::DIRECTORY, Mode::empty()).unwrap();
    }
    drop(parent);
    assert!(node.runtime.writable_layer(&id).await.unwrap().unwrap().inodes_used > 1000);
    node.runtime.remove_container(&id).await.unwrap();
    assert!(!dir.exists());
    node.finish().await;
}

#[tokio::test]
async fn root_pruning_frees_the_layers_of_a_removed_image_after_its_last_container() {
    if skip() {
        return;
    }
    let node = Node::start().await;
    let (images, pod) = (node.runtime.images(), node.sandbox("p").await);
    let layers = images.filesystem().await.unwrap().unwrap();
    let id = node.run(&pod, script("c", "echo up")).await;
    images.remove(IMAGE).await.unwrap();
    assert_ne!(fs::read_dir(&layers).unwrap().count(), 0);
    node.runtime.remove_container(&id).await.unwrap();
    images.prune().await.unwrap();
    assert_eq!(fs::read_dir(&layers).unwrap().count(), 0);
    node.finish().await;
}
