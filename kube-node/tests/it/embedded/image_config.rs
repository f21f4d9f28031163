//! Tests of images with unusual properties.

use std::fs;
use std::time::Duration;

use kube_node::internal::image::ImageConfig;
use kube_node::seam::{ContainerConfig, Runtime};
use serde_json::json;
use sha2::{Digest, Sha256};

use super::node::{NodeFixture, build_image_as, shell_container, skip};

fn layer(path: &str, content: &[u8]) -> Vec<u8> {
    let mut layer = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o755);
    layer.append_data(&mut header, path, content).unwrap();
    layer.into_inner().unwrap()
}

#[tokio::test]
async fn as_root_image_with_200_layers_starts() {
    let busybox = fs::read("/bin/busybox").unwrap_or_default();
    if skip() || !test_support::require(!busybox.is_empty(), "needs busybox-static") {
        return;
    }
    let node = NodeFixture::start().await;
    let dir = node.dir.path().join("deep");
    fs::create_dir(&dir).unwrap();
    let upper = (1..200).map(|number| layer("top", number.to_string().as_bytes()));
    let store = |layer: Vec<u8>| {
        let digest = format!("sha256:{}", hex::encode(Sha256::digest(&layer)));
        fs::write(dir.join(&digest), layer).unwrap();
        digest
    };
    let layers = Vec::from_iter([layer("busybox", &busybox)].into_iter().chain(upper).map(store));
    fs::write(dir.join("config"), json!({"rootfs": {"diff_ids": layers}}).to_string()).unwrap();
    let manifest = json!([{"Config": "config", "RepoTags": ["localhost/deep:1"], "Layers": layers}]);
    fs::write(dir.join("manifest.json"), manifest.to_string()).unwrap();
    node.runtime.import_images(&dir).await.unwrap();
    let command = ["/busybox", "cat", "/top"].map(String::from).into();
    let config = ContainerConfig { image: "localhost/deep:1".into(), command, ..shell_container("c", "") };
    assert_eq!(node.output(&node.sandbox("web").await, config).await, ["199"]);
    node.finish().await;
}

#[tokio::test]
async fn as_root_real_time_stop_signal_is_delivered() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let image = ImageConfig { stop_signal: "SIGRTMIN+3".into(), ..ImageConfig::default() };
    build_image_as(&node.runtime, "localhost/init", Vec::new(), image).await;
    let script = shell_container("c", "trap 'exit 9' 37; echo up; while :; do sleep 0.05; done");
    let id = node
        .run(&node.sandbox("web").await, ContainerConfig { image: "localhost/init".into(), ..script })
        .await;
    node.wait_for_log(&id, "up").await;
    node.runtime.stop_container(&id, Duration::from_secs(60), None).await.unwrap();
    assert_eq!(node.wait_for_exit(&id).await.exit_code, 9);
    node.finish().await;
}
