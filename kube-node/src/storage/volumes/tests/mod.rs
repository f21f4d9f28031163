//! Tests of pod volumes, against a fake API server and a fake driver whose volumes are directories.

mod certificates;
mod crashes;
mod csi;
mod dir_names;
mod disk_pressure;
mod files;
mod fs_group;
mod kinds;
mod limits;
mod local_device;
mod mounts;
mod persistent;
mod propagation;
mod read_write_once_pod;
mod selinux;
mod sub_path;
mod swap;
mod updates;
mod volume_limit;

use std::{path::PathBuf, sync::Arc};

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::{MountedVolumes, PodDirs, VolumeManager, container_mounts};
use crate::{
    Clock, Config, Result,
    agent::tests::api::FakeApi,
    pod::downward_api::DownwardApiContext,
    seam::{Mount, StoragePlugin},
    state::objects::ReferencedObjectManager,
};

/// A test node: a temporary directory and a fake API server.
struct VolumeFixture {
    dir: tempfile::TempDir,
    api: FakeApi,
    clock: Clock,
}

/// Unmounts first, because a failed test leaves its mounts behind and removing the directory would delete the
/// mounted data.
impl Drop for VolumeFixture {
    fn drop(&mut self) {
        let is_mounted = super::teardown::unmount_below(self.dir.path()).is_err();
        self.dir.disable_cleanup(is_mounted);
    }
}

impl VolumeFixture {
    fn new() -> Self {
        let clock = Clock::starting_at("2026-01-01T00:00:00Z".parse().unwrap());
        Self { dir: tempfile::tempdir().unwrap(), api: FakeApi::new(clock), clock }
    }

    /// Returns a fresh `VolumeManager`, as a newly started kubelet would have.
    fn volumes(&self, plugins: Vec<Arc<dyn StoragePlugin>>) -> VolumeManager {
        self.volumes_with(Config::default(), plugins)
    }

    fn volumes_with(&self, config: Config, plugins: Vec<Arc<dyn StoragePlugin>>) -> VolumeManager {
        let config = Config { root_dir: self.root(), ..config };
        let client = self.api.client();
        let objects = ReferencedObjectManager::new(client.clone(), "n1", CancellationToken::new());
        VolumeManager::new(client, Arc::new(config), self.clock, objects, super::StoragePlugins::new(plugins))
    }

    fn root(&self) -> PathBuf {
        self.dir.path().canonicalize().unwrap().join("kubelet")
    }

    /// Stores an object in the fake API server.
    fn put(&self, resource: &str, namespace: &str, name: &str, mut object: Value) {
        object["metadata"] = json!({"name": name, "namespace": namespace});
        self.api.put(resource, object);
    }
}

/// Builds a pod whose container mounts the given volumes.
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

async fn mount(volumes: &VolumeManager, pod: &Pod) -> Result<MountedVolumes, super::MountError> {
    volumes.mount(pod, DownwardApiContext::default()).await
}

/// Reads a file in a mounted volume.
fn read(mounted: &MountedVolumes, volume: &str, file: &str) -> Option<String> {
    std::fs::read_to_string(mounted.volumes[volume].path.join(file)).ok()
}

/// Resolves the given `volumeMounts` for the pod's first container, whose environment has `FILE=a`.
fn resolve_mounts(
    node: &VolumeFixture,
    pod: &Pod,
    mounted: &MountedVolumes,
    mounts: Value,
) -> Result<Vec<Mount>> {
    let container = serde_json::from_value(json!({"name": "c", "volumeMounts": mounts})).unwrap();
    let dirs = PodDirs::new(&node.root(), pod.metadata.uid.as_deref().unwrap());
    let envs = [("FILE", "a"), ("EMPTY", "")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    let hosts = super::HostsFileInputs { ips: &[], cluster_domain: "cluster.local" };
    container_mounts(pod, &container, 0, mounted, &dirs, hosts, &envs)
}
