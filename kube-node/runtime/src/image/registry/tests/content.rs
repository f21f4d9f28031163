//! Tests for fetching and verifying manifests and blobs.

use http::Method;

use super::*;
use crate::image::ImageStore;
use kube_node_seam::ImageService;
use server::InjectedFault;

fn platform(digest: &str, os: &str, architecture: &str) -> Value {
    json!({"digest": digest, "platform": {"os": os, "architecture": architecture}})
}

#[tokio::test]
async fn image_is_pulled_by_tag_and_digest() {
    let server = registry().await;
    let (image_digest, blobs) = pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap();
    assert_eq!(image_digest, digest(manifest(b"config", b"layer").to_string().as_bytes()));
    assert_eq!(blobs, [b"config".to_vec(), b"layer".to_vec()]);
    let by_digest =
        pull(&client(), &demo_reference(&server, &format!("@{image_digest}")), None).await.unwrap();
    assert_eq!(by_digest, (image_digest, blobs));
}

#[tokio::test]
async fn image_index_selects_host_platform_manifest() {
    let server = registry().await;
    let host_arch = crate::image::document::architecture();
    let host_digest = digest(manifest(b"config", b"layer").to_string().as_bytes());
    let other = format!("sha256:{}", "0".repeat(64));
    let list = json!({"schemaVersion": 2, "manifests": [
        platform(&other, "unknown", "unknown"),
        platform(&other, "windows", host_arch),
        platform(&other, "linux", "pdp11"),
        platform(&host_digest, "linux", host_arch),
    ]});
    let index = server.add_manifest("many", &list);
    let (image_digest, blobs) = pull(&client(), &demo_reference(&server, ":many"), None).await.unwrap();
    assert_eq!(
        (image_digest, &blobs[1][..]),
        (index.clone(), &b"layer"[..]),
        "the index's digest is the image's"
    );
    let nested = json!({"schemaVersion": 2, "manifests": [{"digest": index}]});
    server.add_manifest("nested", &nested);
    assert_eq!(pull(&client(), &demo_reference(&server, ":nested"), None).await.unwrap().1, blobs);
    server.add_manifest(
        "none",
        &json!({"schemaVersion": 2, "manifests": [platform(&host_digest, "linux", "pdp11")]}),
    );
    let found = error_message(pull(&client(), &demo_reference(&server, ":none"), None).await.unwrap_err());
    assert!(found.contains("no match for platform linux/"), "{found}");
    server.add_manifest(
        "hole",
        &json!({"schemaVersion": 2, "manifests": [platform(&other, "linux", host_arch)]}),
    );
    let found = error_message(pull(&client(), &demo_reference(&server, ":hole"), None).await.unwrap_err());
    assert!(found.contains(&format!("content at {other} not found")), "{found}");
}

#[tokio::test]
async fn nested_index_depth_is_limited() {
    let server = registry().await;
    let mut inner = digest(manifest(b"config", b"layer").to_string().as_bytes());
    for depth in 1..=5 {
        inner = server
            .add_manifest(&depth.to_string(), &json!({"schemaVersion": 2, "manifests": [{"digest": inner}]}));
    }
    pull(&client(), &demo_reference(&server, ":3"), None).await.unwrap();
    let found = error_message(pull(&client(), &demo_reference(&server, ":5"), None).await.unwrap_err());
    assert!(found.contains("nested indexes"), "{found}");
}

#[tokio::test]
async fn digest_mismatch_is_rejected() {
    let server = registry().await;
    let right = digest(b"right");
    server.add_file(&format!("/v2/demo/blobs/{right}"), b"wrong");
    let found = error_message(blob(&server, &right, 5).await.unwrap_err());
    assert!(found.contains(&format!("blob {right}: digest mismatch")), "{found}");
    server.add_file(&format!("/v2/demo/manifests/{right}"), br#"{"schemaVersion": 2}"#);
    let found = error_message(
        pull(&client(), &demo_reference(&server, &format!("@{right}")), None).await.unwrap_err(),
    );
    assert!(found.contains(&format!("manifest {right}: digest mismatch")), "{found}");
    assert!(blob(&server, "md5:00", 5).await.is_err());
}

#[tokio::test]
async fn large_blob_is_verified_with_sha512() {
    use sha2::Digest;
    let server = registry().await;
    let bytes = vec![7; 3 << 20];
    let hash = sha2::Sha512::digest(&bytes);
    let name = format!("sha512:{}", hex::encode(hash));
    server.add_file(&format!("/v2/demo/blobs/{name}"), &bytes);
    assert_eq!(blob(&server, &name, bytes.len() as u64).await.unwrap(), bytes);
}

#[tokio::test]
async fn oversized_blob_and_manifest_are_rejected() {
    let server = registry().await;
    let found = error_message(blob(&server, &server.add_blob(b"12345"), 4).await.unwrap_err());
    assert!(found.contains("is larger than 4 bytes"), "{found}");
    server.add_file("/v2/demo/manifests/v1", &vec![b' '; (4 << 20) + 1]);
    let found = error_message(pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap_err());
    assert!(found.contains("is larger than 4194304 bytes"), "{found}");
}

#[tokio::test]
async fn empty_blob_is_downloaded() {
    let server = registry().await;
    assert_eq!(blob(&server, &server.add_blob(b""), 0).await.unwrap(), b"");
}

#[tokio::test]
async fn invalid_manifests_are_rejected() {
    let server = registry().await;
    let both = json!({"schemaVersion": 2, "config": {}, "manifests": [{}]});
    for (json, expected) in [
        (json!({"schemaVersion": 1}), "schema version 1 is not supported"),
        (both, "both an index and a manifest"),
        (json!({"schemaVersion": 2}), "no match for platform"),
        (json!("x"), "invalid type"),
    ] {
        server.add_manifest("odd", &json);
        let found = error_message(pull(&client(), &demo_reference(&server, ":odd"), None).await.unwrap_err());
        assert!(found.contains(expected), "{found}");
    }
}

#[tokio::test]
async fn tag_is_resolved_with_head_request_only() {
    let server = registry().await;
    server.enable_head();
    let client = client();
    let v1 = demo_reference(&server, ":v1");
    let repository = client.sources(&v1, None).await.unwrap();
    let resolved = repository.resolve().await.unwrap();
    assert_eq!(resolved.digest, digest(manifest(b"config", b"layer").to_string().as_bytes()));
    let asked =
        || server.requests().into_iter().map(|request| (request.method, request.path)).collect::<Vec<_>>();
    let tag = "/v2/demo/manifests/v1".to_owned();
    assert_eq!(asked(), [(Method::HEAD, tag.clone())]);
    let by_digest = format!("/v2/demo/manifests/{}", resolved.digest);
    repository.manifest_and_config(resolved).await.unwrap();
    assert_eq!(asked()[..2], [(Method::HEAD, tag), (Method::GET, by_digest)]);
}

#[tokio::test]
async fn resolve_falls_back_to_get_without_digest_header() {
    let server = registry().await;
    server.enable_head();
    let path = "/v2/demo/manifests/v1";
    let expected = digest(manifest(b"config", b"layer").to_string().as_bytes());
    let no_digest = InjectedFault::Respond(200, Vec::new(), String::new());
    let wrong =
        InjectedFault::Respond(200, vec![("docker-content-digest", "sha256:12".to_owned())], String::new());
    for trouble in [no_digest, wrong, InjectedFault::Respond(500, Vec::new(), String::new())] {
        server.inject_faults(path, [trouble]);
        assert_eq!(pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap().0, expected);
    }
    let methods: Vec<String> =
        server.requests_to(path).iter().map(|request| request.method.to_string()).collect();
    assert_eq!(methods, ["HEAD", "GET"].repeat(3));
    // A rate-limited HEAD request is retried as HEAD.
    server.inject_faults(path, [InjectedFault::Respond(429, Vec::new(), String::new())]);
    pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap();
    assert_eq!(
        server.requests_to(path)[6..].iter().filter(|request| request.method == Method::HEAD).count(),
        2
    );
}

#[tokio::test]
async fn pull_of_cached_image_sends_one_head_request() {
    let server = FakeRegistry::start().await;
    server.enable_head();
    let layer = tar::Builder::new(Vec::new()).into_inner().unwrap();
    let config = json!({"rootfs": {"diff_ids": [digest(&layer)]}}).to_string();
    server.add_blob(&layer);
    server.add_blob(config.as_bytes());
    let data = tempfile::tempdir().unwrap();
    let store = ImageStore::open(data.path()).await.unwrap();
    let mut first_id = None;
    for (tag, requests) in [("v1", 4), ("v1", 1), ("latest", 1)] {
        server.add_manifest(tag, &manifest(config.as_bytes(), &layer));
        let name = format!("127.0.0.1:{}/demo:{tag}", server.port);
        let before = server.requests().len();
        let id = store.pull(&name, None).await.unwrap();
        assert_eq!(*first_id.get_or_insert(id.clone()), id);
        let request = server.requests().split_off(before);
        assert_eq!((request.len(), &request[0].method), (requests, &Method::HEAD), "{tag}: {request:?}");
        assert!(store.get(&name).is_some_and(|image| image.id == id));
    }
}
