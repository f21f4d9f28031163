//! The client against registries on this machine.

mod access;
mod content;
mod mirrors;
pub(in crate::image) mod server;
mod trouble;

use std::time::Duration;

use kube_node_seam::{Error, RegistryAuth};
use serde_json::{Value, json};

use self::server::{Server, digest};
use super::{Download, Fault, Limits, Reference, RegistryClient, Sources};
use crate::image::document::Document;

/// Quick enough for a test, patient enough for a slow machine.
fn limits() -> Limits {
    Limits { first_delay: Duration::from_millis(1), ..Limits::default() }
}

fn client() -> RegistryClient {
    RegistryClient { limits: limits(), ..RegistryClient::default() }
}

fn demo(server: &Server, rest: &str) -> Reference {
    Reference::parse(&format!("127.0.0.1:{}/demo{rest}", server.port)).unwrap()
}

/// The manifest of an image with this configuration and this layer.
fn manifest(config: &[u8], layer: &[u8]) -> Value {
    let blob = |bytes: &[u8]| json!({"digest": digest(bytes), "size": bytes.len()});
    json!({"schemaVersion": 2, "config": blob(config), "layers": [blob(layer)]})
}

/// A registry with the image `demo:v1`.
async fn registry() -> Server {
    let server = Server::start().await;
    server.blob(b"config");
    server.blob(b"layer");
    server.manifest("v1", &manifest(b"config", b"layer"));
    server
}

/// Everything of an image: the name's digest, configuration and layers.
async fn pull(
    client: &RegistryClient,
    reference: &Reference,
    auth: Option<&RegistryAuth>,
) -> Result<(String, Vec<Vec<u8>>), Fault> {
    let sources = client.sources(reference, auth).await?;
    let resolved = sources.resolve().await?;
    let digest = resolved.digest.clone();
    let (manifest, config) = sources.describe(resolved).await?;
    let mut blobs = vec![config];
    for layer in &manifest.layers {
        blobs.push(download(&sources, layer).await?);
    }
    Ok((digest, blobs))
}

async fn download(sources: &Sources<'_>, blob: &Document) -> Result<Vec<u8>, Fault> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("blob");
    let (mut download, _) = Download::open(blob, &path, Default::default()).await?;
    sources.blob(&mut download).await?;
    download.verify().map(|()| std::fs::read(&path).unwrap())
}

/// A blob by itself.
async fn blob(server: &Server, digest: &str, size: u64) -> Result<Vec<u8>, Fault> {
    let blob: Document = serde_json::from_value(json!({"digest": digest, "size": size})).unwrap();
    download(&client().sources(&demo(server, ":v1"), None).await?, &blob).await
}

/// A client with this `registries.yaml`, and these files beside it.
fn configured(text: &str, files: &[(&str, &str)]) -> (RegistryClient, tempfile::TempDir) {
    let (client, folder) = (client(), tempfile::tempdir().unwrap());
    for (name, content) in files.iter().chain([&("registries.yaml", text)]) {
        std::fs::write(folder.path().join(name), content).unwrap();
    }
    client.access.write().registries_file = Some(folder.path().join("registries.yaml"));
    (client, folder)
}

/// What the user reads about a fault.
fn text(fault: Fault) -> String {
    fault.explain("docker.io/library/x:y").to_string()
}
