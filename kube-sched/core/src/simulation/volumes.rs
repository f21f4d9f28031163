//! The life cycle of PVCs, which PreBind, the volume controllers and provisioners drive in a cluster.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    CSIPersistentVolumeSource, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, ObjectReference,
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeNodeAffinity,
};

use super::Simulation;
use super::objects::key_of;
use super::transaction::Undo;
use crate::PodInfo;
use crate::defaults::is_stored;
use crate::plugins::volumes::matching::{NO_PROVISIONER, find_immediate_volume, is_delayed_binding};
use crate::plugins::volumes::{claims, pvc_references, volumes_of};
use crate::snapshot::{BIND_COMPLETED, Claim, SELECTED_NODE};

impl Simulation {
    /// Creates a pod's ephemeral PVCs, and binds its new PVCs that wait for no node.
    pub(super) fn prepare_volumes(&mut self, pod: &PodInfo) {
        for volume in volumes_of(pod) {
            let template = volume.ephemeral.as_ref().and_then(|source| source.volume_claim_template.as_ref());
            let Some(template) = template else { continue };
            let spec = Option::<&PersistentVolumeClaimSpec>::from(&template.spec).cloned();
            self.create_claim(PersistentVolumeClaim {
                metadata: pod.dependent_metadata(format!("{}-{}", pod.name(), volume.name)),
                spec,
                status: None,
            });
        }

        // A stored PVC that is unbound has a cause that the simulation cannot see.
        let new = claims(self.snapshot(), pod)
            .filter(|claim| !claim.is_bound() && !is_stored(&claim.object.metadata));
        let new: Vec<_> = new.cloned().collect();
        for claim in &new {
            if claim.volume.is_some() || !is_delayed_binding(self.snapshot().storage(), claim) {
                self.bind_immediately(claim);
            }
        }
    }

    /// Adds a PVC unless it exists.
    pub(super) fn create_claim(&mut self, claim: PersistentVolumeClaim) {
        if self.snapshot().storage().claim(&key_of(&claim.metadata)).is_none() {
            self.store_claim(claim);
        }
    }

    pub(super) fn delete_ephemeral_claims(&mut self, pod: &PodInfo) {
        for reference in pvc_references(pod).filter(|reference| reference.ephemeral) {
            self.record_claim(&reference.key);
            self.snapshot_mut().storage_mut().remove_claim(&reference.key);
        }
    }

    /// Binds and provisions the volumes that Reserve has planned.
    pub(super) fn bind_volumes(&mut self, pod: &PodInfo, node: &str) {
        let Some(plan) = self.snapshot().storage().plan(&pod.key).cloned() else { return };
        for (claim, volume) in &plan.bindings {
            self.bind_claim(claim, PersistentVolume::clone(&volume.object));
        }

        for claim in &plan.provisions {
            self.warnings.add(
                "provisioning is assumed to succeed and to use up no capacity, for the StorageClasses",
                &claim.class,
            );
            match self.topology(claim, node) {
                Some(topology) => self.provision(claim, topology),
                None => self.select_node(claim, node),
            }
        }
    }

    fn bind_immediately(&mut self, claim: &Claim) {
        if let Some(volume) = find_immediate_volume(self.snapshot().storage(), claim) {
            self.bind_claim(claim, PersistentVolume::clone(&volume.object));
        } else if claim.volume.is_none() && self.provisioner(claim).is_some() {
            self.warnings.add(
                "new volumes are assumed to be reachable from all nodes, for the StorageClasses",
                &claim.class,
            );
            self.provision(claim, Vec::new());
        }
    }

    fn provisioner(&self, claim: &Claim) -> Option<&str> {
        let class = self.snapshot().storage().class(&claim.class)?;
        Some(class.provisioner.as_str()).filter(|name| *name != NO_PROVISIONER)
    }

    /// Returns the node's values for the topology keys of the PVC's CSI driver; `None` if the node lacks that driver.
    fn topology(&self, claim: &Claim, node: &str) -> Option<Vec<NodeSelectorRequirement>> {
        let provisioner = self.provisioner(claim)?;
        let labels = &self.snapshot().node(node)?.info()?.labels;
        let drivers = &self.snapshot().storage().csi_node(node)?.spec.drivers;
        let driver = drivers.iter().find(|driver| driver.name == provisioner)?;

        let mut requirements = Vec::new();
        for key in driver.topology_keys.iter().flatten() {
            let values = Some(vec![labels.get(key)?.clone()]);
            requirements.push(NodeSelectorRequirement {
                key: key.clone(),
                operator: "In".to_owned(),
                values,
            });
        }
        Some(requirements)
    }

    fn provision(&mut self, claim: &Claim, topology: Vec<NodeSelectorRequirement>) {
        let name = format!("pvc/{}", claim.key);
        let driver = self.provisioner(claim).unwrap_or_default().to_owned();
        let mut volume = PersistentVolume::default();
        volume.metadata.name = Some(name.clone());

        let spec = volume.spec.get_or_insert_default();
        spec.storage_class_name = Some(claim.class.clone());
        spec.csi = Some(CSIPersistentVolumeSource { driver, volume_handle: name, ..Default::default() });
        if !topology.is_empty() {
            let term = NodeSelectorTerm { match_expressions: Some(topology), match_fields: None };
            let required = Some(NodeSelector { node_selector_terms: vec![term] });
            spec.node_affinity = Some(VolumeNodeAffinity { required });
        }
        self.bind_claim(claim, volume);
    }

    /// Ties a PVC to a node. Without a known topology, that is the safe assumption about its volume.
    fn select_node(&mut self, claim: &Claim, node: &str) {
        self.warnings
            .add("new volumes are assumed to be local to their node, for the StorageClasses", &claim.class);
        self.store_claim(annotated(claim, SELECTED_NODE, node));
    }

    fn bind_claim(&mut self, claim: &Claim, mut volume: PersistentVolume) {
        let mut bound = annotated(claim, BIND_COMPLETED, "yes");
        bound.spec.get_or_insert_default().volume_name.clone_from(&volume.metadata.name);
        volume.spec.get_or_insert_default().claim_ref = Some(ObjectReference {
            namespace: bound.metadata.namespace.clone(),
            name: bound.metadata.name.clone(),
            // Without a UID, the PV would count as pre-bound to a later PVC of the same name.
            uid: Some(bound.metadata.uid.get_or_insert_with(|| claim.key.to_string()).clone()),
            ..ObjectReference::default()
        });

        self.store_volume(volume);
        self.store_claim(bound);
    }

    fn store_claim(&mut self, claim: PersistentVolumeClaim) {
        self.record_claim(&key_of(&claim.metadata));
        self.snapshot_mut().storage_mut().upsert_claim(claim);
    }

    fn store_volume(&mut self, volume: PersistentVolume) {
        let name = volume.metadata.name.as_deref().unwrap_or_default();
        self.record(match self.snapshot().storage().volume(name) {
            Some(old) => Undo::RestoreVolume(Arc::clone(&old.object)),
            None => Undo::RemoveVolume(name.into()),
        });
        self.snapshot_mut().storage_mut().upsert_volume(volume);
    }

    /// Records how to undo the change that is about to be made to a PVC.
    fn record_claim(&mut self, key: &str) {
        self.record(match self.snapshot().storage().claim(key) {
            Some(old) => Undo::RestoreClaim(Arc::clone(&old.object)),
            None => Undo::RemoveClaim(key.into()),
        });
    }
}

fn annotated(claim: &Claim, key: &str, value: &str) -> PersistentVolumeClaim {
    let mut object = PersistentVolumeClaim::clone(&claim.object);
    object.metadata.annotations.get_or_insert_default().insert(key.to_owned(), value.to_owned());
    object
}
