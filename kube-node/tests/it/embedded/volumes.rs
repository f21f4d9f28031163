//! Tests of an image's `VOLUME` directives and of image volumes.

use kube_node::internal::image::{ImageConfig, ImageFile, Source};
use kube_node::seam::{IdRange, ImageMount, Mount, Runtime};

use super::node::{NodeFixture, build_image_as, shell_container, skip};

fn file(path: &str, text: &str) -> ImageFile {
    ImageFile { path: path.into(), source: Source::Bytes(text.into()), mode: 0o644 }
}

fn image_mount(container_path: &str, sub_path: &str) -> Mount {
    let mut image = ImageMount::default();
    image.image = "localhost/data".into();
    image.sub_path = sub_path.into();
    Mount { container_path: container_path.into(), read_only: true, image: Some(image), ..Mount::default() }
}

#[tokio::test]
async fn as_root_anonymous_volumes_are_writable_and_seeded_from_image() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let volumes = ["/data", "/new"].map(|path| (path.to_owned(), serde_json::json!({}))).into();
    let files = vec![file("/data/inner/seed", "seed\n")];
    build_image_as(&node.runtime, "localhost/db", files, ImageConfig { volumes, ..ImageConfig::default() })
        .await;
    let has_users = node.runtime.capabilities("").await.unwrap().user_namespaces;
    for (name, users) in [("host", None), ("own", has_users.then(|| IdRange::new(1 << 24, 65_536)))] {
        let mut pod = node.pod(name);
        pod.linux.user_namespace = users;
        let pod = (node.runtime.run_sandbox(&pod).await.unwrap(), pod);
        let text = "echo more >> /data/inner/seed; cat /data/inner/seed; touch /new/x && echo written; touch /x 2>/dev/null || echo root";
        let mut config = shell_container("c", text);
        config.image = "localhost/db".into();
        config.linux.security.readonly_rootfs = true;
        assert_eq!(node.output(&pod, config).await, ["seed", "more", "written", "root"], "{name}");
    }
    node.finish().await;
}

#[tokio::test]
async fn as_root_image_volume_mounts_whole_image_or_subpath() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let out = ImageFile { path: "/out".into(), source: Source::Link("/../../a".into()), mode: 0o777 };
    kube_node::internal::image_store(&node.runtime)
        .build("localhost/data", vec![file("/a/b", "text\n"), out], ImageConfig::default())
        .await
        .unwrap();
    let pod = node.sandbox("web").await;
    let mut config = shell_container("missing", "true");
    config.mounts = vec![image_mount("/part", "none")];
    let error = node.start_error(&pod, config).await;
    assert!(error.contains("the image has no such path"), "{error}");
    let mut config = shell_container(
        "c",
        "cat /all/a/b /part/b /file /linked/b; touch /all/x 2>/dev/null || echo read-only",
    );
    config.mounts = [("/all", ""), ("/part", "a"), ("/file", "a/b"), ("/linked", "out")]
        .map(|(place, part)| image_mount(place, part))
        .into();
    let id = node.runtime.create_container(&pod.0, &config, &pod.1).await.unwrap();
    node.runtime.images().remove("localhost/data").await.unwrap();
    node.runtime.start_container(&id).await.unwrap();
    node.wait_for_exit(&id).await;
    assert_eq!(
        node.log(&id).await,
        ["text", "text", "text", "text", "read-only"].map(|line| format!("stdout F {line}"))
    );
    node.finish().await;
}
