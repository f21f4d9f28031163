//! Tests the registry client against fake registries on localhost.

mod access;
mod content;
mod failures;
mod mirrors;
pub(in crate::image) mod server;

use std::time::Duration;

use kube_node_seam::{Error, RegistryAuth};
use serde_json::{Value, json};

use self::server::{FakeRegistry, digest};
use super::{BlobDownload, ImageReference, PullEndpoints, RegistryClient, RegistryError, RetryPolicy};
use crate::image::document::Descriptor;

/// Returns a retry policy with a short backoff for speed, and the default timeouts for slow machines.
fn retry_policy() -> RetryPolicy {
    RetryPolicy { initial_backoff: Duration::from_millis(1), ..RetryPolicy::default() }
}

fn client() -> RegistryClient {
    RegistryClient { limits: retry_policy(), ..RegistryClient::default() }
}

fn demo_reference(server: &FakeRegistry, rest: &str) -> ImageReference {
    ImageReference::parse(&format!("127.0.0.1:{}/demo{rest}", server.port)).unwrap()
}

/// Builds an image manifest with the given config and layer.
fn manifest(config: &[u8], layer: &[u8]) -> Value {
    let blob = |bytes: &[u8]| json!({"digest": digest(bytes), "size": bytes.len()});
    json!({"schemaVersion": 2, "config": blob(config), "layers": [blob(layer)]})
}

/// Starts a fake registry that serves the image `demo:v1`.
async fn registry() -> FakeRegistry {
    let server = FakeRegistry::start().await;
    server.add_blob(b"config");
    server.add_blob(b"layer");
    server.add_manifest("v1", &manifest(b"config", b"layer"));
    server
}

/// Pulls an image and returns its digest and its blobs: the config, then the layers.
async fn pull(
    client: &RegistryClient,
    reference: &ImageReference,
    auth: Option<&RegistryAuth>,
) -> Result<(String, Vec<Vec<u8>>), RegistryError> {
    let sources = client.sources(reference, auth).await?;
    let resolved = sources.resolve().await?;
    let digest = resolved.digest.clone();
    let (manifest, config) = sources.manifest_and_config(resolved).await?;
    let mut blobs = vec![config];
    for layer in &manifest.layers {
        blobs.push(download(&sources, layer).await?);
    }
    Ok((digest, blobs))
}

async fn download(sources: &PullEndpoints<'_>, blob: &Descriptor) -> Result<Vec<u8>, RegistryError> {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("blob");
    let (mut download, _) = BlobDownload::open(blob, &path, Default::default()).await?;
    sources.fetch_blob(&mut download).await?;
    download.verify().map(|()| std::fs::read(&path).unwrap())
}

/// Downloads a single blob.
async fn blob(server: &FakeRegistry, digest: &str, size: u64) -> Result<Vec<u8>, RegistryError> {
    let blob: Descriptor = serde_json::from_value(json!({"digest": digest, "size": size})).unwrap();
    download(&client().sources(&demo_reference(server, ":v1"), None).await?, &blob).await
}

/// Creates a client with the given `registries.yaml` and extra files in the same directory.
fn client_with_config(text: &str, files: &[(&str, &str)]) -> (RegistryClient, tempfile::TempDir) {
    let client = client();
    let dir = tempfile::tempdir().unwrap();
    for (name, content) in files.iter().chain([&("registries.yaml", text)]) {
        std::fs::write(dir.path().join(name), content).unwrap();
    }
    client.access.write().registries_file = Some(dir.path().join("registries.yaml"));
    (client, dir)
}

/// Returns the user-facing message for a registry error.
fn error_message(error: RegistryError) -> String {
    error.into_pull_error("docker.io/library/x:y").to_string()
}
