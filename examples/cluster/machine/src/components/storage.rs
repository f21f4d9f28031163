//! The StorageClasses and provisioners for local volumes on every node.
//!
//! A control plane node provisions its own volumes. The leader provisions the workers' volumes through their
//! kubelets.

use std::os::unix::fs::MetadataExt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::storage::v1::{CSIDriver, CSIDriverSpec, StorageClass};
use kube::api::{ListParams, ObjectMeta, Patch, PatchParams};
use kube::{Client, ResourceExt};
use kube_cluster_compose::volumes::{self, LocalFolders};
use kube_cluster_compose::{Failure, objects, rbac};
use kube_cluster_programs::progress::Progress;
use kube_ctrl::ControllerManager;
use kube_ctrl::internal::with_built_in;
use kube_ctrl::localpath::{
    DRIVER, LocalPathProvisioner, MemoryFolders, PROVISIONER, ProvisionRequest, VolumeDirectories,
    VolumeRecord,
};
use kube_ctrl::runner::Informers;
use kube_node::LocalVolumes;
use serde_json::json;

use crate::host::local_node::LocalNode;
use crate::resolve::specs::StorageSpec;

/// The timeout for a kubelet to create or delete a volume.
const TIMEOUT: Duration = Duration::from_secs(150);

/// Prepares the directory for new volumes.
pub(super) fn prepare(node: &LocalNode, progress: &Progress) -> Result<(), Failure> {
    node.volume_dirs.prepare()?;

    // Volumes are world-writable, since a pod may run as any user. A directory of the operator's keeps its mode.
    let dir = &node.volume_dirs.current;
    if dir.ancestors().all(is_searchable_by_others) {
        progress.say(&format!(
            "  every user of this host can write to the volumes: run `chmod o-rwx {}`",
            dir.display()
        ));
    }
    Ok(())
}

fn is_searchable_by_others(dir: &std::path::Path) -> bool {
    const OTHERS_EXECUTE: u32 = 0o001;
    dir.metadata().is_ok_and(|metadata| metadata.mode() & OTHERS_EXECUTE != 0)
}

/// Returns this machine's local volumes, for the kubelet.
pub(crate) fn local(node: &LocalNode) -> LocalVolumes {
    LocalVolumes::new(node.volume_dirs.folders())
}

/// Creates the `local-path` and `local-sized` StorageClasses, and the CSIDriver for `local-sized`.
pub(super) async fn ensure_storage_classes(admin: &Client) -> Result<(), Failure> {
    let classes = objects::all::<StorageClass>(admin);
    let existing = classes.list(&ListParams::default()).await?.items;

    // `local-path` becomes the default class only if the cluster has none.
    let is_default = !objects::has_default(&existing, volumes::DEFAULT);
    objects::ensure(&classes, json!(volumes::local_path_class(is_default))).await?;

    // Add `allowedTopologies` to StorageClasses from earlier releases, which lack it.
    for class in &existing {
        if class.data["provisioner"] == PROVISIONER && class.data["allowedTopologies"].is_null() {
            let patch = Patch::Merge(json!({"allowedTopologies": volumes::topologies()}));
            classes.patch(&class.name_any(), &PatchParams::default(), &patch).await?;
        }
    }

    let driver = serde_json::to_value(CSIDriver {
        metadata: ObjectMeta { name: Some(DRIVER.to_owned()), ..ObjectMeta::default() },
        spec: CSIDriverSpec {
            attach_required: Some(false),
            fs_group_policy: Some("File".to_owned()),
            ..CSIDriverSpec::default()
        },
    })?;
    objects::ensure(&objects::all::<CSIDriver>(admin), driver).await?;

    let mut sized = volumes::class("local-sized");
    sized.parameters = Some([("sized".to_owned(), "true".to_owned())].into());
    objects::ensure(&classes, json!(sized)).await
}

/// Adds the provisioners for this machine's node and its simulated nodes.
pub(super) fn with_local_provisioners(spec: &StorageSpec, manager: ControllerManager) -> ControllerManager {
    let simulated: Arc<dyn VolumeDirectories> = Arc::new(MemoryFolders::default());
    let dirs: Arc<dyn VolumeDirectories> = if spec.node.has_pod_files {
        Arc::new(LocalFolders(spec.node.volume_dirs.folders()))
    } else {
        simulated.clone()
    };

    let node_name = spec.node.name.clone();
    let simulated_nodes: Vec<String> = (0..spec.simulated_nodes).map(|n| format!("fake-{n}")).collect();

    let manager = with_provisioner(spec, manager, move |informers| {
        LocalPathProvisioner::new(informers, [node_name], dirs)
    });
    with_provisioner(spec, manager, move |informers| {
        LocalPathProvisioner::new(informers, simulated_nodes, simulated)
    })
}

/// Adds the provisioner for all worker nodes.
pub(super) fn with_worker_provisioner(spec: &StorageSpec, manager: ControllerManager) -> ControllerManager {
    with_provisioner(spec, manager, |informers| {
        LocalPathProvisioner::new(informers, [], Arc::new(KubeletVolumeClient(informers.client())))
            .with_labelled_nodes(volumes::WORKER)
    })
}

fn with_provisioner(
    spec: &StorageSpec,
    manager: ControllerManager,
    build: impl FnOnce(&Arc<Informers>) -> LocalPathProvisioner + Send + Sync + 'static,
) -> ControllerManager {
    let serves_rancher_classes = spec.serves_rancher_classes;
    with_built_in(manager, rbac::PROVISIONER, move |informers| {
        let provisioner = build(informers);
        if serves_rancher_classes { provisioner.with_rancher_classes() } else { provisioner }
    })
}

/// Manages volumes on other nodes through their kubelets, using the `nodes/proxy` subresource.
struct KubeletVolumeClient(Client);

impl std::fmt::Debug for KubeletVolumeClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Kubelets")
    }
}

impl KubeletVolumeClient {
    /// Sends a request to the kubelet of `node`. The error is the message that [`VolumeDirectories`] returns to the
    /// provisioner.
    async fn call(&self, method: &str, node: &str, volume: &str) -> Result<String, String> {
        let request = http::Request::builder()
            .method(method)
            .uri(format!("/api/v1/nodes/{node}/proxy/volumes/{volume}"))
            .body(Vec::new())
            .map_err(|error| error.to_string())?;

        match tokio::time::timeout(TIMEOUT, self.0.request_text(request)).await {
            Ok(Err(kube::Error::Api(status))) => Err(format!("node {node}: {}", status.message.trim())),
            Ok(response) => response.map_err(|error| format!("node {node}: {error}")),
            Err(_) => Err(format!("the kubelet of node {node} does not answer")),
        }
    }
}

#[async_trait]
impl VolumeDirectories for KubeletVolumeClient {
    async fn provision(&self, request: &ProvisionRequest) -> Result<String, String> {
        let ProvisionRequest { volume, node, bytes, block, fs_type, .. } = request;
        let query = format!("bytes={}&block={block}&fsType={fs_type}", bytes.unwrap_or(0));
        self.call("PUT", node, &format!("{volume}?{query}")).await
    }

    async fn remove_from(&self, node: &str, volume: &str) -> Result<(), String> {
        self.call("DELETE", node, &format!("{volume}?erase=true")).await.map(drop)
    }

    async fn move_to_trash(&self, node: &str, volume: &str, record: &VolumeRecord) -> Result<(), String> {
        let record = json!(record).to_string();
        let path = format!("{volume}?record={}", kube_api_values::url::escape(&record));
        self.call("DELETE", node, &path).await.map(drop)
    }
}
