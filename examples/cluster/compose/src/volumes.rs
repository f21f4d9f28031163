//! PersistentVolumes backed by local directories. The provisioner is a controller, and the kubelet manages
//! the directories.

use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Api, Client};
use kube_ctrl::localpath::{
    LocalPathProvisioner, MemoryFolders, PROVISIONER, ProvisionRequest, VolumeDirectories,
};
use kube_ctrl::runner::Informers;
use kube_node::seam::{NewVolume, VolumeProvisioner};
use kube_node::{LocalVolumes, VolumeFolders};
use serde_json::{Value, json};

/// Provisions volumes as subdirectories of a directory on this host.
#[derive(Debug)]
pub struct LocalFolders(pub VolumeFolders);

#[async_trait]
impl VolumeDirectories for LocalFolders {
    async fn provision(&self, request: &ProvisionRequest) -> Result<String, String> {
        let Some(bytes) = request.bytes else {
            let path = self.0.make(&request.volume).await.map_err(|error| error.to_string())?;
            return path.into_string().map_err(|path| format!("{} is no text", path.display()));
        };

        let mut volume = NewVolume::new(&request.volume, bytes);
        volume.block = request.block;
        volume.fs_type = request.fs_type.clone();

        let local = LocalVolumes::new(self.0.clone());
        local.create(&volume).await.map_err(|error| error.to_string())?;
        let path = local.locate(&volume.name).await.map_err(|error| error.to_string())?;
        Ok(path.display().to_string())
    }

    async fn remove_from(&self, _node: &str, volume: &str) -> Result<(), String> {
        LocalVolumes::new(self.0.clone()).delete(volume).await.map_err(|error| error.to_string())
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
pub fn topologies() -> Value {
    let (key, value) = FOLDERS;
    json!([{"matchLabelExpressions": [{"key": key, "values": [value]}]}])
}

/// Returns the `local-path` StorageClass, marked as the default class if `is_default` is set.
pub fn class(is_default: bool) -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": "local-path", "annotations": {DEFAULT: is_default.to_string()}},
        "provisioner": PROVISIONER,
        "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": true,
        "allowedTopologies": topologies(),
    })
}

/// Applies `local-path` as the default StorageClass.
pub(crate) async fn create_class(admin: &Client) -> crate::Result<()> {
    let classes = Api::<DynamicObject>::all_with(admin.clone(), &ApiResource::erase::<StorageClass>(&()));
    classes
        .patch("local-path", &PatchParams::apply("kube-cluster").force(), &Patch::Apply(class(true)))
        .await?;
    Ok(())
}

/// Returns an in-memory volume provisioner for simulated nodes.
pub(crate) fn in_memory_provisioner(informers: &Arc<Informers>, nodes: Vec<String>) -> LocalPathProvisioner {
    LocalPathProvisioner::new(informers, nodes, Arc::new(MemoryFolders::default()))
}
