//! Tests of the limits on what volumes take of the kubelet's memory.

use std::assert_matches;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::*;
use crate::storage::volumes::{MountError, local, memory::EmptyDirMedium};

/// Returns a node where a pod's files may have 1 MiB and a namespace's 2 MiB, with 100 KB in the ConfigMap `m`.
fn small_node() -> (VolumeFixture, VolumeManager) {
    let node = VolumeFixture::new();
    node.put("configmaps", "default", "m", json!({"data": {"k": "x".repeat(100_000)}}));
    let volumes = node.volumes_with(Config { pod_data_limit: 4 << 20, ..Config::default() }, Vec::new());
    (node, volumes)
}

fn repeated_key(count: usize) -> Value {
    json!({"name": "m", "items": Vec::from_fn(count, |index| json!({"key": "k", "path": index.to_string()}))})
}

#[tokio::test]
async fn volume_files_that_repeat_a_large_key_are_limited() {
    let (_node, volumes) = small_node();
    let many_paths = json!([{"name": "v", "configMap": repeated_key(11)}]);
    let many_sources =
        json!([{"name": "v", "projected": {"sources": vec![json!({"configMap": {"name": "m"}}); 11]}}]);
    let many_volumes =
        json!(Vec::from_fn(11, |index| json!({"name": format!("v{index}"), "configMap": {"name": "m"}})));

    for spec in [many_paths, many_sources, many_volumes] {
        let error = mount(&volumes, &pod("p", spec)).await.unwrap_err();
        assert!(error.to_string().ends_with("projected volumes exceed 1Mi"), "{error}");
        assert_matches!(error, MountError::TooLarge(_));
    }
    mount(&volumes, &pod("q", json!([{"name": "v", "configMap": repeated_key(10)}]))).await.unwrap();
}

#[tokio::test]
async fn volume_files_in_memory_are_limited_until_another_pod_is_unmounted() {
    let (_node, volumes) = small_node();
    let large =
        |name| pod(name, json!([{"name": "v", "projected": {"sources": [{"configMap": repeated_key(8)}]}}]));
    mount(&volumes, &large("a")).await.unwrap();
    mount(&volumes, &large("b")).await.unwrap();

    let error = mount(&volumes, &large("c")).await.unwrap_err();
    assert!(error.to_string().ends_with("namespace default together get 2Mi"), "{error}");
    volumes.unmount("uid-a").await.unwrap();
    mount(&volumes, &large("c")).await.unwrap();
}

#[tokio::test]
async fn volume_sources_that_are_fetched_together_are_limited() {
    let (node, volumes) = small_node();
    let mut sources = Vec::new();
    for name in ["a", "b"] {
        node.put("configmaps", "default", name, json!({"data": {"k": "", "unused": "x".repeat(600_000)}}));
        sources.push(json!({"configMap": {"name": name, "items": [{"key": "k", "path": name}]}}));
    }

    let error = mount(&volumes, &pod("p", json!([{"name": "v", "projected": {"sources": sources}}])))
        .await
        .unwrap_err();
    assert!(error.to_string().ends_with("the referenced ConfigMaps and Secrets exceed 1Mi"), "{error}");
}

#[tokio::test]
async fn sub_path_expr_is_limited_to_the_length_of_a_path() {
    let (node, volumes) = small_node();
    let pod = pod("p", json!([{"name": "v", "emptyDir": {}}]));
    let mounted = mount(&volumes, &pod).await.unwrap();

    let mounts = json!([{"name": "v", "mountPath": "/v", "subPathExpr": "$(FILE)".repeat(5000)}]);
    let error = resolve_mounts(&node, &pod, &mounted, mounts).unwrap_err();
    assert_eq!(error.to_string(), "the values in subPathExpr exceed 4Ki");
}

#[test]
fn empty_dirs_in_memory_share_a_size_that_is_limited_by_the_node() {
    let in_memory = json!({"medium": "Memory"});
    let pod = pod("p", json!([{"name": "a", "emptyDir": in_memory}, {"name": "b", "emptyDir": in_memory}]));
    let source = serde_json::from_value(in_memory).unwrap();

    for (allocatable, expected_mib) in [("420Mi", 70), ("8960Mi", 4096)] {
        let allocatable = [("memory".to_owned(), Quantity(allocatable.to_owned()))].into();
        let fields = DownwardApiContext { allocatable, ..DownwardApiContext::default() };
        let medium = local::empty_dir_medium(&source, &pod, &fields).unwrap();
        assert_eq!(medium, Some(EmptyDirMedium::Memory(Some(expected_mib << 20))));
    }
}

#[tokio::test]
async fn as_root_empty_dirs_in_memory_of_a_namespace_share_a_size_on_a_small_node() {
    if !test_support::require_root() {
        return;
    }
    let (_node, volumes) = small_node();
    let mount_in = async |namespace: &str, name: &str, allocatable: &str| {
        let mut pod = pod(name, json!([{"name": "v", "emptyDir": {"medium": "Memory"}}]));
        pod.metadata.namespace = Some(namespace.to_owned());
        let allocatable = [("memory".to_owned(), Quantity(allocatable.to_owned()))].into();
        let fields = DownwardApiContext { allocatable, ..DownwardApiContext::default() };
        volumes.mount(&pod, fields).await.unwrap().volumes["v"].path.clone()
    };
    let mib = |path: &PathBuf| crate::host::availability::disk_availability(path).bytes.capacity >> 20;

    let first = mount_in("tenant", "a", "36Mi").await;
    std::fs::write(first.join("file"), vec![1; 4 << 20]).unwrap();
    let second = mount_in("tenant", "b", "36Mi").await;
    let bystander = mount_in("bystander", "c", "36Mi").await;
    assert_eq!([&first, &second, &bystander].map(mib), [8, 4, 12]);

    std::fs::remove_file(first.join("file")).unwrap();
    mount_in("tenant", "b", "36Mi").await;
    assert_eq!([&first, &second].map(mib), [6, 6]);

    volumes.unmount("uid-a").await.unwrap();
    assert_eq!(mib(&second), 12);

    let large = [mount_in("large", "d", "4864Mi").await, mount_in("large", "e", "4864Mi").await];
    assert_eq!(large.each_ref().map(mib), [4096; 2]);
}
