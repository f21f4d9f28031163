//! PersistentVolumes backed by local directories. The provisioner is a controller, and the kubelet manages
//! the directories.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{TopologySelectorLabelRequirement, TopologySelectorTerm};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use kube_ctrl::localpath::{
    LocalPathProvisioner, MemoryFolders, PROVISIONER, ProvisionRequest, VolumeDirectories, VolumeRecord,
};
use kube_ctrl::runner::Informers;
use kube_node::seam::{NewVolume, VolumeProvisioner};
use kube_node::{Clock, LocalVolumes, VolumeFolders};
use serde_json::json;

/// Provisions volumes as subdirectories of a directory on this host.
#[derive(Debug)]
pub struct LocalFolders(pub VolumeFolders);

impl LocalFolders {
    fn volumes(&self) -> LocalVolumes {
        LocalVolumes::new(self.0.clone())
    }

    async fn create(&self, request: &ProvisionRequest) -> kube_node::Result<PathBuf> {
        let Some(bytes) = request.bytes else { return self.0.make(&request.volume).await };

        let mut image = NewVolume::new(&request.volume, bytes);
        image.block = request.block;
        image.fs_type = request.fs_type.clone();

        let volumes = self.volumes();
        volumes.create(&image).await?;
        volumes.locate(&image.name).await
    }
}

// The errors become the messages of Events.
#[async_trait]
impl VolumeDirectories for LocalFolders {
    async fn provision(&self, request: &ProvisionRequest) -> Result<String, String> {
        let path = self.create(request).await.map_err(|error| error.to_string())?;
        path.into_string().map_err(|path| format!("{} is not valid UTF-8", path.display()))
    }

    async fn remove_from(&self, _node: &str, volume: &str) -> Result<(), String> {
        self.volumes().delete(volume).await.map_err(|error| error.to_string())
    }

    async fn move_to_trash(&self, _node: &str, volume: &str, record: &VolumeRecord) -> Result<(), String> {
        let now = Clock::system().now();
        self.volumes().move_to_trash(volume, json!(record), now).await.map_err(|error| error.to_string())
    }
}

/// The annotation that marks the default StorageClass, for PVCs that specify no class.
pub const DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";

/// The key and value of the label on nodes that can provision local volumes.
pub const FOLDERS: (&str, &str) = ("cluster.local/volumes", "folders");

/// The label on nodes whose local volumes are provisioned through the kubelet API.
pub const WORKER: &str = "cluster.local/volumes-by-kubelet";

/// Returns the labels of a node whose kubelet provisions local volumes.
pub fn worker_labels() -> [(String, String); 2] {
    let (key, value) = FOLDERS;
    [(key.to_owned(), value.to_owned()), (WORKER.to_owned(), "true".to_owned())]
}

/// Returns the StorageClass `allowedTopologies` that restrict pods with PVCs to nodes with local volumes.
pub fn topologies() -> Vec<TopologySelectorTerm> {
    let (key, value) = FOLDERS;
    let has_label = TopologySelectorLabelRequirement { key: key.to_owned(), values: vec![value.to_owned()] };
    vec![TopologySelectorTerm { match_label_expressions: Some(vec![has_label]) }]
}

/// Returns a StorageClass of plain directories.
pub fn class(name: &str) -> StorageClass {
    StorageClass {
        metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
        provisioner: PROVISIONER.to_owned(),
        reclaim_policy: Some("Delete".to_owned()),
        // The directory is on one node, so the scheduler must choose that first.
        volume_binding_mode: Some("WaitForFirstConsumer".to_owned()),
        allow_volume_expansion: Some(true),
        allowed_topologies: Some(topologies()),
        ..StorageClass::default()
    }
}

/// Returns the `local-path` StorageClass, marked as the default class if `is_default` is set.
pub fn local_path_class(is_default: bool) -> StorageClass {
    let mut class = class("local-path");
    class.annotations_mut().insert(DEFAULT.to_owned(), is_default.to_string());
    class
}

/// Applies `local-path` as the default StorageClass.
pub(crate) async fn create_class(admin: &Client) -> crate::Result<()> {
    let class = local_path_class(true);
    let params = PatchParams::apply("kube-cluster").force();
    Api::<StorageClass>::all(admin.clone()).patch(&class.name_any(), &params, &Patch::Apply(&class)).await?;
    Ok(())
}

/// Returns an in-memory volume provisioner for simulated nodes.
pub(crate) fn in_memory_provisioner(informers: &Arc<Informers>, nodes: Vec<String>) -> LocalPathProvisioner {
    LocalPathProvisioner::new(informers, nodes, Arc::new(MemoryFolders::default()))
}
