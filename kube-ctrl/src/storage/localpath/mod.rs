//! Provisions PersistentVolumes backed by directories on a node, and deletes them when they are released.
//!
//! It is an ordinary dynamic provisioner: it handles PVCs whose StorageClass names [`PROVISIONER`], once the scheduler
//! has selected a node for their first pod. Run it where the directories are, with the other controllers or alone:
//!
//! ```
//! use std::sync::Arc;
//! use kube_ctrl::localpath::{VolumeDirectories, LocalPathProvisioner};
//! use kube_ctrl::{Config, ControllerManager};
//!
//! fn provisioner(client: kube::Client, node: String, folders: Arc<dyn VolumeDirectories>) -> ControllerManager {
//!     let config = Config { controllers: Vec::new(), ..Config::default() };
//!     ControllerManager::new(client, config)
//!         .with(move |informers| LocalPathProvisioner::new(informers, [node], folders))
//! }
//! # let _ = provisioner;
//! ```
//!
//! A directory has no size: a PVC's request is recorded, and grows when the PVC does, but the kubelet stops a volume beyond it only
//! under disk pressure. A StorageClass with the parameter
//! `sized: "true"` gets volumes of the CSI driver [`DRIVER`] instead, which enforce their size and can be raw block volumes; `fsType`
//! chooses their file system. Other parameters, and PVCs with a data source or a selector, are refused.
//!
//! A released volume goes to its node's [trash](VolumeDirectories::move_to_trash), unless it is ephemeral, or its PVC or StorageClass has
//! [`ERASE_ANNOTATION`].

mod directories;
mod plan;
mod record;
#[cfg(test)]
mod tests;
mod view;

pub use directories::{MemoryFolders, ProvisionRequest, VolumeDirectories};
pub use plan::NODE_ANNOTATION;
pub(crate) use plan::needs_delayed_binding;
pub use record::{VolumeLocation, VolumeRecord};

use crate::error::{Error, Result};
use crate::objects::metadata::annotation;
use crate::objects::storage::{
    self, PROVISIONED_BY, PROVISIONER as PROVISIONER_ANNOTATIONS, SELECTED_NODE, claim_of,
};
use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::Api;
use std::collections::BTreeSet;
use std::sync::Arc;
use view::LocalPathReconcileInput;

/// The provisioner name for StorageClasses.
pub const PROVISIONER: &str = "kube-node/local-path";

/// The name of Rancher's local-path-provisioner, which kind and k3s install.
pub const RANCHER_PROVISIONER: &str = "rancher.io/local-path";

/// The CSI driver of volumes with an enforced size, which `kube_node::LocalVolumes` implements.
pub const DRIVER: &str = "local.kube-node";

/// The annotation of a PVC or StorageClass that, if `"true"`, has a deleted volume erased at once.
pub const ERASE_ANNOTATION: &str = "kube-node/erase-on-delete";

/// The local-path provisioner for a set of nodes.
#[derive(Debug)]
pub struct LocalPathProvisioner {
    informers: Arc<Informers>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    classes: Informer<StorageClass>,
    nodes: Informer<Node>,
    served: BTreeSet<String>,
    /// A node label. Volumes are also provisioned on nodes that have this label, in addition to the nodes
    /// named in `served`.
    label: Option<String>,
    serves_rancher_classes: bool,
    directories: Arc<dyn VolumeDirectories>,
}

impl LocalPathProvisioner {
    /// Creates a provisioner for the named nodes, which creates volumes in `directories`.
    pub fn new(
        informers: &Arc<Informers>,
        nodes: impl IntoIterator<Item = String>,
        directories: Arc<dyn VolumeDirectories>,
    ) -> Self {
        Self {
            informers: informers.clone(),
            claims: informers.get(),
            volumes: informers.get(),
            classes: informers.get(),
            nodes: informers.get(),
            served: nodes.into_iter().collect(),
            label: None,
            serves_rancher_classes: false,
            directories,
        }
    }

    /// Also provisions volumes on every node that has this label. A released PV whose Node no longer exists
    /// is deleted, and its data is left alone.
    #[must_use]
    pub fn with_labelled_nodes(self, label: impl Into<String>) -> Self {
        Self { label: Some(label.into()), ..self }
    }

    /// Also provisions volumes for StorageClasses of [`RANCHER_PROVISIONER`], which must then not run in the cluster.
    /// Their PVs are those of [`PROVISIONER`]. Unknown parameters of such a class are ignored, with an Event.
    #[must_use]
    pub fn with_rancher_classes(self) -> Self {
        Self { serves_rancher_classes: true, ..self }
    }

    fn serves(&self, node: &str) -> bool {
        if self.served.contains(node) {
            return true;
        }

        // A Node that is gone counts, so that its released PVs are deleted.
        let Some(label) = &self.label else { return false };
        let Some(node) = self.nodes.get(&Key::cluster(node)) else { return true };
        node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(label))
    }

    async fn observe_claim(
        &self,
        claim: Arc<PersistentVolumeClaim>,
    ) -> Result<Option<LocalPathReconcileInput>> {
        let volume_name = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_ref());
        if let Some(name) = volume_name
            && !name.is_empty()
        {
            let volume = self.volumes.get(&Key::cluster(name));
            return Ok(volume.and_then(|volume| self.observe_bound_claim(claim, volume)));
        }

        let is_rancher_claim = self.serves_rancher_classes && requests(&claim, RANCHER_PROVISIONER);
        let is_requested = is_rancher_claim || requests(&claim, PROVISIONER);
        if !is_requested || claim.metadata.deletion_timestamp.is_some() {
            return Ok(None);
        }

        // The volume is a directory on one node, so it waits for the scheduler's choice.
        let Some(node) = annotation(&claim.metadata, SELECTED_NODE) else {
            // The binder reports this mistake for our own name, but cannot know who serves Rancher's.
            if is_rancher_claim && self.binds_immediately(&claim) {
                return Ok(Some(LocalPathReconcileInput::Immediate(claim)));
            }
            return Ok(None);
        };
        if !self.serves(node) || self.volumes.get(&Key::cluster(plan::volume_name(&claim))).is_some() {
            return Ok(None);
        }

        let selected = self.nodes.get(&Key::cluster(node)).ok_or_else(|| not_cached("node", node))?;
        let hostname = selected.metadata.labels.as_ref().and_then(|labels| labels.get(plan::HOSTNAME_LABEL));
        let host = hostname.map_or(node, String::as_str).to_owned();

        let class = storage::requested_class(&claim).unwrap_or_default();
        let class = self.classes.get(&Key::cluster(class)).ok_or_else(|| not_cached("class", class))?;
        let folder = match plan::provision_request(&claim, &class, node) {
            Ok(request) => self.directories.provision(&request).await,
            Err(unsupported) => Err(unsupported.to_string()),
        };
        Ok(Some(LocalPathReconcileInput::Wanted { claim, class, host, folder }))
    }

    fn binds_immediately(&self, claim: &PersistentVolumeClaim) -> bool {
        let class = storage::requested_class(claim).and_then(|name| self.classes.get(&Key::cluster(name)));
        class.is_some_and(|class| class.volume_binding_mode.as_deref() != Some("WaitForFirstConsumer"))
    }

    fn observe_bound_claim(
        &self,
        claim: Arc<PersistentVolumeClaim>,
        volume: Arc<PersistentVolume>,
    ) -> Option<LocalPathReconcileInput> {
        if !self.is_provisioned_here(&volume) {
            None
        } else if plan::needs_erase_annotation(&claim, &volume) {
            Some(LocalPathReconcileInput::Annotated(claim, volume))
        } else if plan::needs_expansion(&claim, &volume) {
            Some(LocalPathReconcileInput::Grown(claim, volume))
        } else {
            None
        }
    }

    /// Removes a released volume's directory. This may be irreversible, so the PV and PVC are first read from the
    /// API server: the PV may have been retained meanwhile, or a restored PVC may reference it again.
    async fn remove_released_volume(&self, name: &str) -> Result<Option<LocalPathReconcileInput>> {
        let client = self.informers.client();
        let volume = Api::<PersistentVolume>::all(client.clone()).get_opt(name).await?;
        let Some(volume) =
            volume.filter(|volume| self.is_provisioned_here(volume) && plan::is_released(volume))
        else {
            return Ok(None);
        };

        let Some(claim_key) = claim_of(&volume).map(storage::key_of) else { return Ok(None) };
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &claim_key.namespace);
        let volume_name = claims.get_opt(&claim_key.name).await?.and_then(|claim| claim.spec?.volume_name);
        let node = annotation(&volume.metadata, plan::NODE_ANNOTATION).unwrap_or_default();

        let removed = if volume_name.as_deref() == Some(name) {
            Err(format!("PVC {claim_key} still references the volume"))
        } else if !self.served.contains(node) && Api::<Node>::all(client).get_opt(node).await?.is_none() {
            // The data cannot be reached without its node, so only the PV goes.
            Ok(())
        } else if self.is_erased_at_once(&volume) {
            self.directories.remove_from(node, name).await
        } else {
            self.directories.move_to_trash(node, name, &VolumeRecord::of(&volume)).await
        };
        Ok(Some(LocalPathReconcileInput::Released(Arc::new(volume), removed)))
    }

    fn is_erased_at_once(&self, volume: &PersistentVolume) -> bool {
        let class = volume.spec.as_ref().and_then(|spec| spec.storage_class_name.as_deref());
        let class = class.and_then(|name| self.classes.get(&Key::cluster(name)));
        plan::is_erased_at_once(volume, class.as_deref())
    }

    /// Whether this provisioner created a PV, on a node that it is responsible for.
    fn is_provisioned_here(&self, volume: &PersistentVolume) -> bool {
        let node = annotation(&volume.metadata, plan::NODE_ANNOTATION);
        annotation(&volume.metadata, PROVISIONED_BY) == Some(PROVISIONER)
            && node.is_some_and(|node| self.serves(node))
    }
}

/// Whether the binder has handed the PVC to `provisioner`.
fn requests(claim: &PersistentVolumeClaim, provisioner: &str) -> bool {
    PROVISIONER_ANNOTATIONS.iter().any(|key| annotation(&claim.metadata, key) == Some(provisioner))
}

fn not_cached(kind: &str, name: &str) -> Error {
    Error::Pending(format!("{kind} {name} is not in the informer cache yet"))
}

/// Returns the keys to enqueue for a PV change: the PV and its PVC.
fn volume_and_claim_keys(change: &Change<PersistentVolume>) -> Vec<Key> {
    let Some(volume) = change.latest() else { return Vec::new() };
    let mut keys = vec![Key::of(volume.as_ref())];
    if let Some(claim) = claim_of(volume) {
        keys.push(storage::key_of(claim));
    }
    keys
}

impl Reconcile for LocalPathProvisioner {
    type View = LocalPathReconcileInput;

    fn name(&self) -> &'static str {
        PROVISIONER
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PersistentVolumeClaim>();
        wiring.watch::<PersistentVolume>(volume_and_claim_keys);
    }

    /// Reads a PVC or PV, and creates or removes its directory, which is idempotent. A PV is created after
    /// its directory exists, and deleted after its directory is removed.
    async fn observe(&self, key: &Key) -> Result<Option<LocalPathReconcileInput>> {
        // The queue has both kinds, and only a PVC's key has a namespace.
        if !key.namespace.is_empty() {
            return match self.claims.get(key) {
                Some(claim) => self.observe_claim(claim).await,
                None => Ok(None),
            };
        }
        match self.volumes.get(key).filter(|volume| self.is_provisioned_here(volume)) {
            Some(volume) if plan::is_released(&volume) => self.remove_released_volume(&key.name).await,
            Some(volume) if plan::is_deleted_with_retained_data(&volume) => {
                Ok(Some(LocalPathReconcileInput::Retained(volume)))
            }
            _ => Ok(None),
        }
    }

    fn plan(&self, view: &LocalPathReconcileInput, _: Timestamp) -> Plan {
        plan::plan(view)
    }
}
