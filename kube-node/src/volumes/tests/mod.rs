//! Volumes of pods over a small API and a driver whose volumes are folders.

mod certificates;
mod crashes;
mod csi;
mod exclusive;
mod files;
mod group;
mod kinds;
mod parts;
mod persistent;
mod swap;

use std::{path::PathBuf, sync::Arc};

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{Mounted, PodDirs, VolumeManager, container_mounts};
use crate::{
    Clock, Config, Result,
    agent::tests::api::FakeApi,
    objects::Objects,
    pod::fields::FieldContext,
    seam::{Mount, StoragePlugin},
};

/// A node's disk and the API server it asks.
struct Node {
    folder: tempfile::TempDir,
    api: FakeApi,
    clock: Clock,
}

/// A test that fails leaves its mounts, and removing the folder would remove what is mounted there.
impl Drop for Node {
    fn drop(&mut self) {
        let is_mounted = super::teardown::unmount_below(self.folder.path()).is_err();
        self.folder.disable_cleanup(is_mounted);
    }
}

impl Node {
    fn new() -> Self {
        let clock = Clock::starting_at("2026-01-01T00:00:00Z".parse().unwrap());
        Self { folder: tempfile::tempdir().unwrap(), api: FakeApi::new(clock), clock }
    }

    /// What a kubelet that has just started would use.
    fn volumes(&self, plugins: Vec<Arc<dyn StoragePlugin>>) -> VolumeManager {
        let config = Config { root_dir: self.root(), ..Config::default() };
        let client = self.api.client();
        let objects = Objects::new(client.clone(), "n1", CancellationToken::new());
        VolumeManager::new(client, Arc::new(config), self.clock, objects, super::Plugins::new(plugins))
    }

    fn root(&self) -> PathBuf {
        self.folder.path().canonicalize().unwrap().join("kubelet")
    }

    /// An object of the API server.
    fn put(&self, resource: &str, namespace: &str, name: &str, mut object: Value) {
        object["metadata"] = json!({"name": name, "namespace": namespace});
        self.api.put(resource, object);
    }
}

/// A pod with these volumes.
fn pod(name: &str, volumes: Value) -> Pod {
    let mounts = Vec::from_iter(
        volumes.as_array().into_iter().flatten().map(|it| json!({"name": it["name"], "mountPath": "/v"})),
    );
    serde_json::from_value(json!({
        "metadata": {"name": name, "namespace": "default", "uid": format!("uid-{name}"), "labels": {"app": name}},
        "spec": {"containers": [{"name": "c", "volumeMounts": mounts}], "volumes": volumes},
    }))
    .unwrap()
}

async fn mount(volumes: &VolumeManager, pod: &Pod) -> Result<Mounted> {
    volumes.mount(pod, FieldContext::default()).await
}

/// The content of a file in a mounted volume.
fn read(mounted: &Mounted, volume: &str, file: &str) -> Option<String> {
    std::fs::read_to_string(mounted.volumes[volume].path.join(file)).ok()
}

/// The mounts of the first container when it wants these; its environment says `FILE=a`.
fn container(node: &Node, pod: &Pod, mounted: &Mounted, mounts: Value) -> Result<Vec<Mount>> {
    let container = serde_json::from_value(json!({"name": "c", "volumeMounts": mounts})).unwrap();
    let dirs = PodDirs::new(&node.root(), pod.metadata.uid.as_deref().unwrap());
    let envs = [("FILE", "a"), ("EMPTY", "")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    container_mounts(pod, &container, 0, mounted, &dirs, (&[], "cluster.local"), &envs)
}
