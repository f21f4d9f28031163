//! Provisions PersistentVolumes backed by directories on a node, and deletes them when they are released.
//!
//! It is an ordinary dynamic provisioner: it handles PVCs whose StorageClass names [`PROVISIONER`], once the scheduler
//! has selected a node for their first pod. Run it where the directories are, with the other controllers or alone:
//!
//! ```
//! use std::sync::Arc;
//! use kube_ctrl::localpath::{Folders, LocalPathProvisioner};
//! use kube_ctrl::{Config, ControllerManager};
//!
//! fn provisioner(client: kube::Client, node: String, folders: Arc<dyn Folders>) -> ControllerManager {
//!     let config = Config { controllers: Vec::new(), ..Config::default() };
//!     ControllerManager::new(client, config)
//!         .with(move |informers| LocalPathProvisioner::new(informers, [node], folders))
//! }
//! # let _ = provisioner;
//! ```
//!
//! A directory has no size: a PVC's request is recorded, and grows when the PVC does, but is not enforced. A StorageClass with the parameter
//! `sized: "true"` gets volumes of the CSI driver [`DRIVER`] instead, which enforce their size and can be raw block volumes; `fsType`
//! chooses their file system. Other parameters, and PVCs with a data source or a selector, are refused.

mod folders;
mod plan;
#[cfg(test)]
mod tests;

pub use folders::{Folders, MemoryFolders, Provision};

use crate::runner::{Change, Informer, Informers, Key, Plan, Reconcile, Wiring};
use crate::storage::{self, PROVISIONED_BY, PROVISIONER as ASKED, SELECTED_NODE, annotation, claim_of};
use crate::{Error, Result};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use kube::api::Api;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The provisioner name for StorageClasses.
pub const PROVISIONER: &str = "kube-node/local-path";

/// The CSI driver of sized volumes: that of `kube_node::LocalVolumes`.
pub const DRIVER: &str = "local.kube-node";

/// The local-path provisioner for a set of nodes.
#[derive(Debug)]
pub struct LocalPathProvisioner {
    informers: Arc<Informers>,
    claims: Informer<PersistentVolumeClaim>,
    volumes: Informer<PersistentVolume>,
    classes: Informer<StorageClass>,
    nodes: Informer<Node>,
    served: BTreeSet<String>,
    /// Nodes with this label are served too.
    label: Option<String>,
    folders: Arc<dyn Folders>,
}

/// What there is to do.
#[derive(Debug)]
#[non_exhaustive]
pub enum View {
    /// A PVC needs a volume; its directory has been created, or creating it failed.
    Wanted {
        /// The claim.
        claim: Arc<PersistentVolumeClaim>,
        /// Its StorageClass.
        class: Arc<StorageClass>,
        /// The host name of its node.
        host: String,
        /// The directory's path, or the error.
        folder: std::result::Result<String, String>,
    },
    /// A PVC requests more than its volume's capacity.
    Grown(Arc<PersistentVolumeClaim>, Arc<PersistentVolume>),
    /// A volume was released; its directory has been removed, or removing it failed.
    Released(Arc<PersistentVolume>, std::result::Result<(), String>),
    /// A volume was deleted whose directory is retained.
    Parted(Arc<PersistentVolume>),
}

impl LocalPathProvisioner {
    /// Creates a provisioner for the named nodes, which creates volumes in `folders`.
    pub fn new(
        informers: &Arc<Informers>,
        nodes: impl IntoIterator<Item = String>,
        folders: Arc<dyn Folders>,
    ) -> Self {
        Self {
            informers: informers.clone(),
            claims: informers.get(),
            volumes: informers.get(),
            classes: informers.get(),
            nodes: informers.get(),
            served: nodes.into_iter().collect(),
            label: None,
            folders,
        }
    }

    /// Also serves every node that has this label. A released PV whose Node no longer exists is deleted, and its data is left alone.
    #[must_use]
    pub fn with_labelled_nodes(self, label: impl Into<String>) -> Self {
        Self { label: Some(label.into()), ..self }
    }

    fn serves(&self, node: &str) -> bool {
        let has = |label: &String| {
            let known = self.nodes.get(&Key::cluster(node));
            known.is_none_or(|node| node.metadata.labels.as_ref().is_some_and(|all| all.contains_key(label)))
        };
        self.served.contains(node) || self.label.as_ref().is_some_and(has)
    }

    async fn claim(&self, claim: Arc<PersistentVolumeClaim>) -> Result<Option<View>> {
        let named = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_ref());
        if let Some(volume) = named.filter(|name| !name.is_empty()) {
            let volume = self.volumes.get(&Key::cluster(volume)).filter(|volume| self.made(volume));
            return Ok(volume
                .filter(|volume| plan::has_grown(&claim, volume))
                .map(|v| View::Grown(claim, v)));
        }
        let asked = ASKED.iter().any(|key| annotation(&claim.metadata, key) == Some(PROVISIONER));
        let node = annotation(&claim.metadata, SELECTED_NODE).filter(|node| asked && self.serves(node));
        let Some(node) = node.filter(|_| claim.metadata.deletion_timestamp.is_none()) else {
            return Ok(None);
        };
        let name = plan::volume_name(&claim);
        if self.volumes.get(&Key::cluster(&name)).is_some() {
            return Ok(None);
        }
        let missing = |what: &str, name: &str| {
            Error::Pending(format!("{what} {name} is not in the informer cache yet"))
        };
        let host = self.nodes.get(&Key::cluster(node)).ok_or_else(|| missing("node", node))?;
        let labels = host.metadata.labels.as_ref();
        let host =
            labels.and_then(|labels| labels.get(plan::HOST)).cloned().unwrap_or_else(|| node.to_owned());
        let class = storage::claimed_class(&claim).unwrap_or_default();
        let class = self.classes.get(&Key::cluster(class)).ok_or_else(|| missing("class", class))?;
        let folder = match plan::provision(&claim, &class, node) {
            Ok(request) => self.folders.provision(&request).await,
            Err(why) => Err(why),
        };
        Ok(Some(View::Wanted { claim, class, host, folder }))
    }

    /// Removes the folder of a released volume. It will not come back, so that the API has the last word: the volume may have been saved since, and
    /// a claim from a backup may name it again.
    async fn release(&self, name: &str) -> Result<Option<View>> {
        let client = self.informers.client();
        let volume = Api::<PersistentVolume>::all(client.clone()).get_opt(name).await?;
        let Some(volume) = volume.filter(|volume| self.made(volume) && plan::is_released(volume)) else {
            return Ok(None);
        };
        let Some(place) = claim_of(&volume).map(storage::key_of) else { return Ok(None) };
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &place.namespace);
        let named = claims.get_opt(&place.name).await?.and_then(|claim| claim.spec?.volume_name);
        let node = annotation(&volume.metadata, plan::NODE).unwrap_or_default();
        let removed = if named.as_deref() == Some(name) {
            Err(format!("PVC {place} still references the volume"))
        } else if !self.served.contains(node) && Api::<Node>::all(client).get_opt(node).await?.is_none() {
            Ok(())
        } else {
            self.folders.remove_from(node, name).await
        };
        Ok(Some(View::Released(Arc::new(volume), removed)))
    }

    /// Whether a volume was made here, for one of the nodes.
    fn made(&self, volume: &PersistentVolume) -> bool {
        let node = annotation(&volume.metadata, plan::NODE);
        annotation(&volume.metadata, PROVISIONED_BY) == Some(PROVISIONER)
            && node.is_some_and(|node| self.serves(node))
    }
}

/// A volume matters to the provisioner itself, and to its claim.
fn keys(change: &Change<PersistentVolume>) -> Vec<Key> {
    let volume = change.latest();
    let claim = volume.and_then(|volume| claim_of(volume)).map(storage::key_of);
    volume.map(|volume| Key::of(volume.as_ref())).into_iter().chain(claim).collect()
}

impl Reconcile for LocalPathProvisioner {
    type View = View;

    fn name(&self) -> &'static str {
        PROVISIONER
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<PersistentVolumeClaim>();
        wiring.watch::<PersistentVolume>(keys);
    }

    /// Makes and removes folders, too, which can be done again. The volume's object comes after its folder, and goes after it.
    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        if !key.namespace.is_empty() {
            return match self.claims.get(key) {
                Some(claim) => self.claim(claim).await,
                None => Ok(None),
            };
        }
        match self.volumes.get(key).filter(|volume| self.made(volume)) {
            Some(volume) if plan::is_released(&volume) => self.release(&key.name).await,
            Some(volume) if plan::is_parted(&volume) => Ok(Some(View::Parted(volume))),
            _ => Ok(None),
        }
    }

    fn plan(&self, view: &View, _: Timestamp) -> Plan {
        plan::plan(view)
    }
}
