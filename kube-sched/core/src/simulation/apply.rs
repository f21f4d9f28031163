//! Adds objects to a cluster as `kubectl apply` does, including those that were exported from one.

use serde_json::Value;

use super::Objects;
use super::objects::Object;
use crate::Error;
use crate::terms::HOSTNAME;

impl Objects {
    /// Adds the objects of `other` as if they were applied. Unlike with [`insert`](Self::insert), a `resourceVersion`
    /// does not mean that the cluster has acted on one: an exported workload gets the pods that it lacks, and an exported
    /// node gets DaemonSet pods. Volumes and devices keep their state.
    ///
    /// # Errors
    /// [`Error::Rejected`] if an object is malformed.
    pub fn apply(&mut self, other: Self) -> Result<(), Error> {
        self.warnings.merge(&other.warnings);

        for (key, object) in other.all {
            let exists = self.all.get(&key).is_some_and(|old| old.is_stored);
            let (kind_position, _) = key;

            // A `resourceVersion` tells that the controllers of these kinds have acted already, so it has to go.
            let is_reconciled = object.kind.has_pod_template
                || matches!(object.kind.name, "Node" | "PodDisruptionBudget" | "ResourceQuota");
            // As a manifest, the export of an existing node or pod would be ignored instead of replacing it.
            let is_update_with_state = exists && object.kind.has_assigned_state;

            if object.is_stored && is_reconciled && !is_update_with_state {
                let manifest = self.as_manifest(&object, exists)?;
                self.store(kind_position, manifest);
            } else {
                self.store(kind_position, object);
            }
        }
        Ok(())
    }

    /// Removes the fields that a cluster has set from an exported object. `exists` tells whether it updates a stored one.
    fn as_manifest(&mut self, object: &Object, exists: bool) -> Result<Object, Error> {
        let mut whole: Value = object.decode()?;
        if let Some(metadata) = whole["metadata"].as_object_mut() {
            for field in ["resourceVersion", "creationTimestamp", "deletionTimestamp"] {
                metadata.remove(field);
            }
            // A renamed copy would share the devices of the original.
            if object.kind.name == "Pod" {
                metadata.remove("uid");
            }
        }

        // An update leaves the status of a workload alone, and only a node can be created with one.
        let is_node = object.kind.name == "Node";
        let keeps_status = is_node || (exists && object.kind.has_pod_template);
        if !keeps_status && let Some(fields) = whole.as_object_mut() {
            fields.remove("status");
        }

        if is_node
            && let Some(host) = whole["metadata"]["labels"][HOSTNAME].as_str()
            && host != object.name
            && self.contains("Node", "", host)
        {
            self.warnings.add("added nodes keep the hostname label of another node", &object.name);
        }
        Object::new(object.kind, whole, &object.namespace)
    }
}
