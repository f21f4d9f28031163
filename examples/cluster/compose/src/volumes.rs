//! Persistent volumes that are folders of this machine: the provisioner is a controller, the folders are the node agent's.

use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use kube::{Api, Client};
use kube_ctrl::localpath::{Folders, LocalPathProvisioner, MemoryFolders, PROVISIONER, Provision};
use kube_ctrl::runner::Informers;
use kube_node::seam::{NewVolume, VolumeProvisioner};
use kube_node::{LocalVolumes, VolumeFolders};
use serde_json::{Value, json};

/// Folders below one of this machine's.
#[derive(Debug)]
pub struct LocalFolders(pub VolumeFolders);

#[async_trait]
impl Folders for LocalFolders {
    async fn make(&self, volume: &str) -> Result<String, String> {
        let path = self.0.make(volume).await.map_err(|error| error.to_string())?;
        path.into_os_string().into_string().map_err(|path| format!("{} is no text", path.display()))
    }

    async fn remove(&self, volume: &str) -> Result<(), String> {
        LocalVolumes::new(self.0.clone()).delete(volume).await.map_err(|error| error.to_string())
    }

    async fn provision(&self, request: &Provision) -> Result<String, String> {
        let Some(bytes) = request.bytes else { return self.make(&request.volume).await };
        let mut volume = NewVolume::new(&request.volume, bytes);
        (volume.block, volume.fs_type) = (request.block, request.fs_type.clone());
        let created = LocalVolumes::new(self.0.clone()).create(&volume).await;
        created.map(|_| String::new()).map_err(|error| error.to_string())
    }
}

/// Marks the storage class that claims get which name none.
pub const DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";

/// Labels the nodes on which local volumes are provisioned.
pub const FOLDERS: (&str, &str) = ("cluster.local/volumes", "folders");

/// Labels the nodes whose volumes are provisioned through their kubelets.
pub const WORKER: &str = "cluster.local/volumes-by-kubelet";

/// The labels of a node whose kubelet provisions local volumes.
pub fn worker_labels() -> [(String, String); 2] {
    [FOLDERS, (WORKER, "true")].map(|(key, value)| (key.to_owned(), value.to_owned()))
}

/// Which nodes these are, as a storage class says it: pods with claims go to no other.
pub fn topologies() -> Value {
    json!([{"matchLabelExpressions": [{"key": FOLDERS.0, "values": [FOLDERS.1]}]}])
}

/// The storage class of these volumes, as the default one or beside another.
pub fn class(is_default: bool) -> Value {
    let annotations = json!({DEFAULT: is_default.to_string()});
    json!({"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": {"name": "local-path", "annotations": annotations}, "provisioner": PROVISIONER,
        "reclaimPolicy": "Delete", "volumeBindingMode": "WaitForFirstConsumer", "allowVolumeExpansion": true,
        "allowedTopologies": topologies()})
}

/// Applies the default storage class.
pub(crate) async fn create_class(admin: &Client) -> crate::Result<()> {
    let classes = Api::<DynamicObject>::all_with(admin.clone(), &ApiResource::erase::<StorageClass>(&()));
    classes
        .patch("local-path", &PatchParams::apply("kube-cluster").force(), &Patch::Apply(class(true)))
        .await?;
    Ok(())
}

/// The provisioner of simulated nodes.
pub(crate) fn in_memory(informers: &Arc<Informers>, nodes: Vec<String>) -> LocalPathProvisioner {
    LocalPathProvisioner::new(informers, nodes, Arc::new(MemoryFolders::default()))
}
