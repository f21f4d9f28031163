//! The storage objects that the volume plugins read.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{NodeSelector, ObjectReference, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::Snapshot;
use crate::defaults::{default_name, default_namespaced_name, is_stored};
use crate::resources::value;
use crate::selector::term_matches;

/// The PVC annotation that marks its binding as complete.
pub(crate) const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// The PVC annotation that names the node to provision its volume for.
pub(crate) const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// The deprecated annotation for the StorageClass of a PVC or PV, which predates `storageClassName`.
const BETA_STORAGE_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
/// The annotations that mark a StorageClass as the default.
const DEFAULT_CLASS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

/// A parsed PersistentVolumeClaim (PVC).
#[doc(alias("PersistentVolumeClaim", "PVC"))]
#[derive(Clone)]
pub struct Claim {
    /// The PVC's `namespace/name` key.
    pub key: Arc<str>,
    /// The requested StorageClass; empty for none.
    pub class: String,
    /// The PV in `spec.volumeName`, which may not be bound to the PVC yet.
    pub volume: Option<String>,
    /// The node selected for provisioning, if any.
    pub selected_node: Option<String>,
    /// The requested size in bytes.
    pub size: i64,
    /// The original PersistentVolumeClaim object.
    pub object: Arc<PersistentVolumeClaim>,
}

impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut claim = f.debug_struct("Claim");
        claim.field("key", &self.key).field("class", &self.class).field("volume", &self.volume);
        claim.field("selected_node", &self.selected_node).field("size", &self.size).finish_non_exhaustive()
    }
}

impl Claim {
    fn parse(object: Arc<PersistentVolumeClaim>) -> Self {
        let metadata = &object.metadata;
        let spec = object.spec.as_ref();
        let annotation = |name: &str| metadata.annotations.as_ref()?.get(name).cloned();
        let requests = spec.and_then(|spec| spec.resources.as_ref()?.requests.as_ref());
        Self {
            key: namespaced_key(metadata.namespace.as_deref(), metadata.name.as_deref()),
            class: annotation(BETA_STORAGE_CLASS)
                .or_else(|| spec?.storage_class_name.clone())
                .unwrap_or_default(),
            volume: spec.and_then(|spec| spec.volume_name.clone()).filter(|name| !name.is_empty()),
            selected_node: annotation(SELECTED_NODE),
            size: requests.and_then(storage_bytes).unwrap_or_default(),
            object,
        }
    }

    fn needs_default_class(&self) -> bool {
        let PersistentVolumeClaim { metadata, spec, .. } = &*self.object;
        !is_stored(metadata)
            && spec.as_ref().is_some_and(|spec| spec.storage_class_name.is_none())
            && metadata.annotations.as_ref().is_none_or(|all| !all.contains_key(BETA_STORAGE_CLASS))
    }

    fn set_class(&mut self, class: &str) {
        class.clone_into(&mut self.class);
        Arc::make_mut(&mut self.object).spec.get_or_insert_default().storage_class_name =
            Some(class.to_owned());
    }

    /// The PVC's name.
    #[must_use]
    pub fn name(&self) -> &str {
        self.key.split_once('/').map_or("", |(_, name)| name)
    }

    /// Whether the PV controller has completed the PVC's binding.
    #[must_use]
    pub fn is_bound(&self) -> bool {
        let annotations = self.object.metadata.annotations.as_ref();
        self.volume.is_some() && annotations.is_some_and(|all| all.contains_key(BIND_COMPLETED))
    }

    /// Whether the PVC has lost its PV.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.object.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Lost")
    }

    /// The access modes that the PVC requests.
    #[must_use]
    pub fn access_modes(&self) -> &[String] {
        self.object.spec.as_ref().and_then(|spec| spec.access_modes.as_deref()).unwrap_or_default()
    }
}

/// A parsed PersistentVolume (PV).
#[doc(alias("PersistentVolume", "PV"))]
#[derive(Clone)]
pub struct Volume {
    /// The PV's name.
    pub name: Arc<str>,
    /// The PV's StorageClass; empty for none.
    pub class: String,
    /// The PV's capacity in bytes.
    pub capacity: i64,
    /// The PV's required node affinity; `None` means all nodes.
    pub affinity: Option<NodeSelector>,
    /// The original PersistentVolume object.
    pub object: Arc<PersistentVolume>,
}

impl fmt::Debug for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut volume = f.debug_struct("Volume");
        volume.field("name", &self.name).field("class", &self.class).field("capacity", &self.capacity);
        volume.finish_non_exhaustive()
    }
}

impl Volume {
    fn parse(object: Arc<PersistentVolume>) -> Self {
        let metadata = &object.metadata;
        let spec = object.spec.as_ref();
        let beta = metadata.annotations.as_ref().and_then(|all| all.get(BETA_STORAGE_CLASS)).cloned();
        let capacity = spec.and_then(|spec| spec.capacity.as_ref());
        Self {
            name: metadata.name.as_deref().unwrap_or_default().into(),
            class: beta.or_else(|| spec?.storage_class_name.clone()).unwrap_or_default(),
            capacity: capacity.and_then(storage_bytes).unwrap_or_default(),
            affinity: spec.and_then(|spec| spec.node_affinity.as_ref()?.required.clone()),
            object,
        }
    }

    /// The PV's `claimRef`: the PVC that it is bound or pre-bound to.
    #[must_use]
    pub fn claim(&self) -> Option<&ObjectReference> {
        self.object.spec.as_ref()?.claim_ref.as_ref()
    }

    /// Whether a node with these labels matches the PV's node affinity.
    #[must_use]
    pub fn reachable_from(&self, labels: &BTreeMap<String, String>) -> bool {
        let terms = self.affinity.as_ref().map(|affinity| &affinity.node_selector_terms);
        terms.is_none_or(|terms| terms.iter().any(|term| term_matches(term, "", labels)))
    }
}

/// The PVCs to bind or provision once a pod has a node.
#[doc(alias = "PodVolumes")]
#[derive(Debug, Clone, Default)]
pub struct PodVolumeBindings {
    /// PVCs and the PVs to bind them to.
    pub bindings: Vec<(Claim, Volume)>,
    /// PVCs that need dynamic provisioning.
    pub provisions: Vec<Claim>,
}

impl PodVolumeBindings {
    /// Whether the plan has no PVCs to bind or provision.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bindings.is_empty() && self.provisions.is_empty()
    }
}

/// The storage objects of a cluster, and the assumed volume bindings.
#[derive(Clone, Default)]
pub struct Storage {
    claims: HashMap<Arc<str>, Claim>,
    volumes: HashMap<Arc<str>, Volume>,
    by_class: HashMap<String, BTreeSet<Arc<str>>>,
    classes: HashMap<String, Arc<StorageClass>>,
    csi_nodes: HashMap<String, Arc<CSINode>>,
    csi_drivers: HashMap<String, Arc<CSIDriver>>,
    capacities: HashMap<Arc<str>, Arc<CSIStorageCapacity>>,
    /// The PVCs to bind or provision for each pod, by pod key.
    plans: HashMap<Arc<str>, Arc<PodVolumeBindings>>,
    /// Shuffles PVs of equal size in a simulation, since upstream takes any of them. Otherwise the first by name wins.
    pub(crate) tie_break_seed: Option<u64>,
}

impl fmt::Debug for Storage {
    /// Prints only counts, because a cluster can have thousands of each object.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut storage = f.debug_struct("Storage");
        storage.field("claims", &self.claims.len()).field("volumes", &self.volumes.len());
        storage.field("plans", &self.plans.len()).finish_non_exhaustive()
    }
}

impl Storage {
    /// The PersistentVolumeClaim with the key `namespace/name`.
    #[must_use]
    pub fn persistent_volume_claim(&self, key: &str) -> Option<&PersistentVolumeClaim> {
        Some(&self.claim(key)?.object)
    }

    /// The PersistentVolume with this name.
    #[must_use]
    pub fn persistent_volume(&self, name: &str) -> Option<&PersistentVolume> {
        Some(&self.volume(name)?.object)
    }

    /// Adds or replaces a PVC. One without a `resourceVersion` and a StorageClass gets the default class, even if that is
    /// added later.
    pub fn upsert_claim(&mut self, mut claim: PersistentVolumeClaim) {
        default_namespaced_name(&mut claim.metadata);
        let mut claim = Claim::parse(Arc::new(claim));
        if claim.needs_default_class()
            && let Some(class) = self.default_class()
        {
            claim.set_class(class);
        }
        self.claims.insert(Arc::clone(&claim.key), claim);
    }

    /// Removes the PVC `namespace/name`.
    pub fn remove_claim(&mut self, key: &str) {
        self.claims.remove(key);
    }

    /// Adds or replaces a PV.
    pub fn upsert_volume(&mut self, mut volume: PersistentVolume) {
        default_name(&mut volume.metadata);
        let volume = Volume::parse(Arc::new(volume));
        self.remove_volume(&volume.name);
        self.by_class.entry(volume.class.clone()).or_default().insert(Arc::clone(&volume.name));
        self.volumes.insert(Arc::clone(&volume.name), volume);
    }

    /// Removes a PV.
    pub fn remove_volume(&mut self, name: &str) {
        let Some(volume) = self.volumes.remove(name) else { return };
        if let Some(names) = self.by_class.get_mut(&volume.class) {
            names.remove(name);
            if names.is_empty() {
                self.by_class.remove(&volume.class);
            }
        }
    }

    /// Adds or replaces a StorageClass.
    pub fn upsert_class(&mut self, mut class: StorageClass) {
        default_name(&mut class.metadata);
        let name = class.metadata.name.clone().unwrap_or_default();
        if is_default_class(&class) {
            for claim in self.claims.values_mut().filter(|claim| claim.needs_default_class()) {
                claim.set_class(&name);
            }
        }
        self.classes.insert(name, Arc::new(class));
    }

    /// Returns the name of the newest default StorageClass; ties go to the first name.
    fn default_class(&self) -> Option<&str> {
        let defaults = self.classes.iter().filter(|(_, class)| is_default_class(class));
        defaults
            .min_by_key(|&(name, class)| (Reverse(&class.metadata.creation_timestamp), name))
            .map(|(name, _)| name.as_str())
    }

    /// Removes a StorageClass.
    pub fn remove_class(&mut self, name: &str) {
        self.classes.remove(name);
    }

    /// Adds or replaces a CSINode.
    pub fn upsert_csi_node(&mut self, node: CSINode) {
        self.csi_nodes.insert(node.metadata.name.clone().unwrap_or_default(), Arc::new(node));
    }

    /// Removes a CSINode.
    pub fn remove_csi_node(&mut self, name: &str) {
        self.csi_nodes.remove(name);
    }

    /// Adds or replaces a CSIDriver.
    pub fn upsert_csi_driver(&mut self, driver: CSIDriver) {
        self.csi_drivers.insert(driver.metadata.name.clone().unwrap_or_default(), Arc::new(driver));
    }

    /// Removes a CSIDriver.
    pub fn remove_csi_driver(&mut self, name: &str) {
        self.csi_drivers.remove(name);
    }

    /// Adds or replaces a CSIStorageCapacity.
    pub fn upsert_capacity(&mut self, mut capacity: CSIStorageCapacity) {
        default_namespaced_name(&mut capacity.metadata);
        let key = namespaced_key(capacity.metadata.namespace.as_deref(), capacity.metadata.name.as_deref());
        self.capacities.insert(key, Arc::new(capacity));
    }

    /// Removes the CSIStorageCapacity `namespace/name`.
    pub fn remove_capacity(&mut self, key: &str) {
        self.capacities.remove(key);
    }

    /// The PVC `namespace/name`.
    #[must_use]
    pub(crate) fn claim(&self, key: &str) -> Option<&Claim> {
        self.claims.get(key)
    }

    /// The PV with this name.
    #[must_use]
    pub(crate) fn volume(&self, name: &str) -> Option<&Volume> {
        self.volumes.get(name)
    }

    /// The PVs of a StorageClass, by name.
    pub(crate) fn volumes_of(&self, class: &str) -> impl Iterator<Item = &Volume> {
        self.by_class.get(class).into_iter().flatten().filter_map(|name| self.volumes.get(name))
    }

    /// The StorageClass with this name.
    #[must_use]
    pub fn class(&self, name: &str) -> Option<&StorageClass> {
        self.classes.get(name).map(|class| &**class)
    }

    /// A node's CSINode.
    #[must_use]
    pub fn csi_node(&self, name: &str) -> Option<&CSINode> {
        self.csi_nodes.get(name).map(|node| &**node)
    }

    /// The CSIDriver with this name.
    #[must_use]
    pub fn csi_driver(&self, name: &str) -> Option<&CSIDriver> {
        self.csi_drivers.get(name).map(|driver| &**driver)
    }

    /// All CSIStorageCapacity objects, in no particular order.
    pub fn capacities(&self) -> impl Iterator<Item = &CSIStorageCapacity> {
        self.capacities.values().map(|capacity| &**capacity)
    }

    /// Returns the PVCs to bind or provision for the pod with this key.
    #[must_use]
    pub(crate) fn plan(&self, pod: &str) -> Option<&Arc<PodVolumeBindings>> {
        self.plans.get(pod)
    }

    /// Assumes the volume bindings of the pod with this key: the chosen PVs count as taken, and the PVCs to
    /// provision get `node` as their selected node.
    pub(crate) fn set_plan(&mut self, pod: Arc<str>, node: &str, plan: PodVolumeBindings) {
        for claim in &plan.provisions {
            if let Some(claim) = self.claims.get_mut(&claim.key) {
                claim.selected_node = Some(node.to_owned());
            }
        }
        self.plans.insert(pod, Arc::new(plan));
    }

    /// Forgets a pod's assumed volume bindings, whether they were cancelled or written to the API server.
    pub(crate) fn drop_plan(&mut self, pod: &str) {
        let Some(plan) = self.plans.remove(pod) else { return };
        for claim in &plan.provisions {
            if let Some(claim) = self.claims.get_mut(&claim.key) {
                // Discard the assumed selected node by reparsing the object.
                *claim = Claim::parse(Arc::clone(&claim.object));
            }
        }
    }

    /// Whether the PV is assumed to be bound to some pod's PVC.
    #[must_use]
    pub(crate) fn is_planned(&self, volume: &str) -> bool {
        let mut bindings = self.plans.values().flat_map(|plan| &plan.bindings);
        bindings.any(|(_, planned)| &*planned.name == volume)
    }
}

impl Snapshot {
    /// The storage objects.
    #[must_use]
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// Returns mutable access to the storage objects. Copies of the snapshot are unaffected.
    pub fn storage_mut(&mut self) -> &mut Storage {
        Arc::make_mut(&mut self.storage)
    }
}

/// Returns the `storage` of a resource list, unless it is missing or malformed.
fn storage_bytes(list: &BTreeMap<String, Quantity>) -> Option<i64> {
    value(&list.get("storage")?.0).ok()
}

fn is_default_class(class: &StorageClass) -> bool {
    let mut annotations = class.metadata.annotations.iter().flatten();
    annotations.any(|(key, value)| DEFAULT_CLASS.contains(&key.as_str()) && value == "true")
}

fn namespaced_key(namespace: Option<&str>, name: Option<&str>) -> Arc<str> {
    format!("{}/{}", namespace.unwrap_or("default"), name.unwrap_or_default()).into()
}
