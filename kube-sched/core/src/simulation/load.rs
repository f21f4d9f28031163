//! Builds a simulation from objects.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kube_api_values::json::items;
use serde_json::Value;

use super::objects::Object;
use super::state::{Catalog, LoadedDaemonSet};
use super::workloads::controller;
use super::{Objects, Simulation, WorkloadTemplate};
use crate::plugins::volumes::pvc_references;
use crate::shared::Interners;
use crate::slice_tracker::ResourceSliceTracker;
use crate::snapshot::topology_labels::copy_topology_labels;
use crate::snapshot::{Devices, SelectingKind, Storage};
use crate::terms::HOSTNAME;
use crate::{Error, NodeInfo, PodAdmission, PodInfo};

impl Simulation {
    /// Builds a simulation. Pods without a node are [pending](Self::pending) until they are
    /// [placed](Self::place_pending).
    ///
    /// A workload from a manifest gets the pods that it lacks. One with a `resourceVersion` has its pods already, and
    /// is expanded only if the input has no stored pod at all. A node from a manifest gets the pods of all DaemonSets.
    /// Unless the objects have a [version](Objects::minor_version), the scheduler has that of the newest kubelet.
    ///
    /// # Errors
    /// [`Error::Rejected`] with the name of an object that is malformed, or names a class that the input lacks.
    pub fn load(objects: &Objects) -> Result<Self, Error> {
        Self::default().load_objects(objects)
    }

    pub(super) fn load_objects(self, objects: &Objects) -> Result<Self, Error> {
        let has_stored_pods =
            objects.all.values().any(|object| object.kind.name == "Pod" && object.is_stored);
        let mut loader = Loader { simulation: self, has_stored_pods, ..Loader::default() };
        loader.simulation.warnings = objects.warnings.clone();
        if let Some(minor) = objects.minor_version.or_else(|| objects.kubelet_minor_versions().pop_last()) {
            loader.simulation.snapshot_mut().set_minor_version(minor);
        }

        for object in objects.all.values() {
            (object.kind.load)(&mut loader, object).map_err(|error| match error {
                Error::Quantity(_) => object.rejected(error),
                other => other,
            })?;
        }

        let Loader { mut simulation, workloads, budgets, new_nodes, .. } = loader;
        simulation.find_orphaned_daemon_pods(objects);
        simulation.expand(&workloads)?;
        simulation.add_daemon_pods(&new_nodes);
        for budget in &budgets {
            simulation.load_budget(budget)?;
        }
        Ok(simulation)
    }

    fn find_orphaned_daemon_pods(&mut self, objects: &Objects) {
        // A dump with neither kind was made for the scheduler alone, and does not show that a DaemonSet is gone.
        if !objects.has_stored("DaemonSet") && !objects.has_stored("ServiceAccount") {
            return;
        }

        let mut orphans = BTreeSet::new();
        for pod in self.all_pods() {
            if let Some(owner) = controller(pod)
                && owner.kind == "DaemonSet"
                && !objects.contains("DaemonSet", pod.namespace(), &owner.name)
            {
                orphans.insert(Arc::clone(&pod.key));
            }
        }
        Arc::make_mut(&mut self.catalog).orphaned_daemon_pods = orphans;
    }

    /// [Loads](Self::load) the objects of YAML or JSON documents.
    ///
    /// # Errors
    /// As from [`Objects::read`] and [`load`](Self::load).
    pub fn from_yaml(text: &str) -> Result<Self, Error> {
        let mut objects = Objects::default();
        objects.read(text)?;
        Self::load(&objects)
    }
}

/// The state while objects are loaded. Its methods are the loaders that [`KINDS`](super::kinds::KINDS) names.
///
/// A loader that needs only one field of an object decodes only that field, and so ignores mistakes in the others.
#[derive(Default)]
pub(super) struct Loader {
    simulation: Simulation,
    has_stored_pods: bool,
    interners: Interners,
    slices: ResourceSliceTracker,
    /// The workloads to expand once all pods are known.
    workloads: Vec<WorkloadTemplate>,
    budgets: Vec<PodDisruptionBudget>,
    /// The nodes from manifests, which no DaemonSet controller has seen.
    new_nodes: Vec<Arc<str>>,
}

impl Loader {
    pub(super) fn simulation(&mut self) -> &mut Simulation {
        &mut self.simulation
    }

    pub(super) fn admission(&mut self) -> &mut PodAdmission {
        &mut self.catalog().admission
    }

    pub(super) fn storage(&mut self) -> &mut Storage {
        self.simulation.snapshot_mut().storage_mut()
    }

    pub(super) fn devices(&mut self) -> &mut Devices {
        self.simulation.snapshot_mut().devices_mut()
    }

    fn warn(&mut self, cause: &'static str, object: &str) {
        self.simulation.warnings.add(cause, object);
    }

    /// Loads an object whose effect is not modelled, which is to warn of it.
    pub(super) fn unmodelled(&mut self, cause: &'static str, object: &Object) -> Result<(), Error> {
        self.warn(cause, &object.name);
        Ok(())
    }

    /// Loads an object that only the admission of a control plane reads.
    pub(super) fn for_admission(&mut self, cause: &'static str, object: &Object) -> Result<(), Error> {
        if self.simulation.control_plane.is_none() {
            self.warn(cause, &object.name);
        }
        Ok(())
    }

    pub(super) fn validating_webhook(&mut self, object: &Object) -> Result<(), Error> {
        let whole: Value = object.decode()?;
        let rules = items(&whole["webhooks"]).iter().flat_map(|webhook| items(&webhook["rules"]));
        let mut resources = rules.flat_map(|rule| items(&rule["resources"])).filter_map(Value::as_str);
        if resources.any(|name| name.starts_with("pods") || name.starts_with('*')) {
            self.warn("validating webhooks are not called for new pods and evictions", &object.name);
        }
        Ok(())
    }

    pub(super) fn namespace(&mut self, object: &Object) -> Result<(), Error> {
        let whole: Value = object.decode()?;
        let labels: Option<_> = object.decode_part(&whole["metadata"]["labels"])?;
        self.simulation.snapshot_mut().upsert_namespace(&object.name, labels.unwrap_or_default());
        Ok(())
    }

    pub(super) fn service(&mut self, object: &Object) -> Result<(), Error> {
        let whole: Value = object.decode()?;
        let match_labels = object.decode_part(&whole["spec"]["selector"])?;
        let selector = LabelSelector { match_labels, match_expressions: None };
        let snapshot = self.simulation.snapshot_mut();
        snapshot.upsert_selecting(SelectingKind::Service, &object.namespace, &object.name, Some(&selector));
        Ok(())
    }

    pub(super) fn volume(&mut self, object: &Object) -> Result<(), Error> {
        let mut volume: PersistentVolume = object.decode()?;
        volume.status.get_or_insert_default().phase.get_or_insert_with(|| "Available".to_owned());
        if let Some(host) = host_of_claimed(&volume) {
            self.catalog().local_volumes.insert(host.clone(), object.name.clone());
        }
        self.storage().upsert_volume(volume);
        Ok(())
    }

    pub(super) fn taint_rule(&mut self, object: &Object) -> Result<(), Error> {
        self.slices.set_rule(&object.name, Some(object.decode()?));
        Ok(())
    }

    pub(super) fn slice(&mut self, object: &Object) -> Result<(), Error> {
        self.slices.set_slice(&object.name, Some(object.decode()?));
        if let Some(slice) = self.slices.patched_slice(&object.name) {
            self.devices().upsert_slice(&slice);
        }
        Ok(())
    }

    pub(super) fn claim_template(&mut self, object: &Object) -> Result<(), Error> {
        let whole: Value = object.decode()?;
        let claim = object.decode_part(&whole["spec"])?;
        self.catalog().claim_templates.insert(object.key(), claim);
        Ok(())
    }

    pub(super) fn node(&mut self, object: &Object) -> Result<(), Error> {
        let mut node = NodeInfo::parse_interned(&object.decode()?, &mut self.interners.names)?;
        if !object.is_stored {
            // A kubelet would set it, and anti-affinity has no effect without it.
            node.labels.entry(HOSTNAME.to_owned()).or_insert_with(|| object.name.clone());
            self.new_nodes.push(Arc::clone(&node.name));
        } else if !self.has_stored_pods {
            self.warn("the input has no existing pods, so nodes start empty", &object.name);
        }
        self.simulation.snapshot_mut().upsert_node(Arc::new(node));
        Ok(())
    }

    pub(super) fn workload(&mut self, object: &Object) -> Result<(), Error> {
        let workload = WorkloadTemplate::parse(object)?;
        self.simulation.register_selector(&workload);
        if workload.has_node_name() && self.simulation.control_plane.is_none() {
            self.warn("replacement pods ignore the nodeName of their template", &workload.to_string());
        }

        // The input already has the pods of a stored workload, and a Deployment stands for its ReplicaSets.
        let has_its_pods = object.is_stored && self.has_stored_pods;
        let expands = !has_its_pods && !belongs_to_deployment(object)?;
        if !expands && !workload.is_daemon_set() {
            return Ok(());
        }

        let prototype = match self.simulation.replicas_of(&workload) {
            Ok(replicas) => replicas.prototype,
            Err(error) if !object.is_stored => return Err(error),
            Err(_) => {
                self.warn("workloads whose pods admission rejects get no new pods", &workload.to_string());
                return Ok(());
            }
        };
        if workload.is_daemon_set() {
            self.catalog().daemon_sets.push(LoadedDaemonSet { workload: workload.clone(), prototype });
        }
        if expands {
            self.workloads.push(workload);
        }
        Ok(())
    }

    pub(super) fn pod(&mut self, object: &Object) -> Result<(), Error> {
        let mut pod: Pod = self.simulation.admission().admit(object.decode()?)?;
        if !object.is_stored {
            let Some(created) = self.create_pod(object, pod)? else { return Ok(()) };
            pod = created;
            copy_topology_labels(&mut pod, self.simulation.snapshot());
        }
        self.simulation.load_health(&pod);
        let pod = Arc::new(PodInfo::parse_interned(pod, &mut self.interners.templates)?);
        if pod.is_finished() {
            return Ok(());
        }

        self.check_owner_and_node(&pod);
        self.check_claims(&pod);

        // A terminating pod keeps its resources on a node, but is never scheduled.
        if pod.node_name.is_some() {
            self.simulation.snapshot_mut().upsert_pod(pod);
        } else if !pod.is_terminating() {
            self.simulation.add_pending([pod]);
        }
        Ok(())
    }

    /// Sends the manifest of a pod through the control plane, and returns `None` if that rejects it.
    fn create_pod(&mut self, object: &Object, pod: Pod) -> Result<Option<Pod>, Error> {
        if self.simulation.control_plane.is_none() {
            return Ok(Some(pod));
        }
        let draft = PodInfo::parse(pod.clone())?;
        if draft.is_finished() || draft.is_terminating() {
            return Ok(Some(pod));
        }

        match self.simulation.create_replica(&WorkloadTemplate::parse(object)?, draft, 0) {
            Ok(created) => {
                let mut created = Pod { status: pod.status, ..created.to_object() };
                created.metadata.uid = pod.metadata.uid;
                created.metadata.creation_timestamp = pod.metadata.creation_timestamp;
                Ok(Some(created))
            }
            Err(rejected) => {
                Arc::make_mut(&mut self.simulation.rejected).push(*rejected);
                Ok(None)
            }
        }
    }

    pub(super) fn budget(&mut self, object: &Object) -> Result<(), Error> {
        self.budgets.push(object.decode()?);
        Ok(())
    }

    fn catalog(&mut self) -> &mut Catalog {
        Arc::make_mut(&mut self.simulation.catalog)
    }

    fn check_owner_and_node(&mut self, pod: &PodInfo) {
        if let Some(node) = &pod.node_name
            && self.simulation.snapshot().node(node).is_none()
        {
            self.warn("nodes that have pods are missing from the input", node);
        }

        if let Some(owner) = controller(pod).filter(|owner| owner.kind == "DaemonSet") {
            let key = format!("{}/{}", pod.namespace(), owner.name);
            if !self.simulation.catalog.daemon_sets.iter().any(|set| *set.prototype.key == key) {
                self.warn("DaemonSets that are missing from the input get no pods on new nodes", &key);
            }
        }
    }

    fn check_claims(&mut self, pod: &PodInfo) {
        const UNASSIGNED: &str = "pods with a node but unbound claims hold no volume or device";

        for reference in pvc_references(pod).filter(|reference| !reference.ephemeral) {
            match self.simulation.snapshot().storage().claim(&reference.key) {
                None => self.warn("PersistentVolumeClaims are missing from the input", &reference.key),
                Some(claim) if pod.node_name.is_some() && claim.volume.is_none() => {
                    self.warn(UNASSIGNED, &pod.key)
                }
                Some(_) => {}
            }
        }

        let has_claims =
            pod.spec().is_some_and(|spec| spec.resource_claims.iter().flatten().next().is_some());
        if has_claims && pod.node_name.is_some() && self.simulation.reservations.get(&pod.uid).is_none() {
            self.warn(UNASSIGNED, &pod.key);
        }
    }
}

fn belongs_to_deployment(object: &Object) -> Result<bool, Error> {
    let whole: Value = object.decode()?;
    Ok(whole["metadata"]["ownerReferences"][0]["kind"] == "Deployment")
}

/// Returns the only host that can reach a PV, if the PV has been claimed. CSI drivers have their own topology keys
/// for a node, so any key counts.
fn host_of_claimed(volume: &PersistentVolume) -> Option<&String> {
    let spec = volume.spec.as_ref().filter(|spec| spec.claim_ref.is_some())?;
    let [term] = &spec.node_affinity.as_ref()?.required.as_ref()?.node_selector_terms[..] else {
        return None;
    };
    let requirements =
        term.match_expressions.iter().flatten().filter(|requirement| requirement.operator == "In");
    // The hostname label is preferred to any other key.
    let requirement = requirements.max_by_key(|requirement| requirement.key == HOSTNAME)?;
    let [host] = requirement.values.as_deref()? else { return None };
    Some(host)
}
