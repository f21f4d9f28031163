//! DeviceClasses, and the extended resources that they provide.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::resource::v1::{DeviceClass, ResourceClaim};

use super::class_spec;
use crate::snapshot::{Snapshot, next_stamp};

/// The prefix of the extended resource name that every DeviceClass has.
const IMPLICIT_PREFIX: &str = "deviceclass.resource.kubernetes.io/";
/// The minor version of Kubernetes from which DeviceClasses have those implicit names.
const IMPLICIT_NAMES_SINCE: u32 = 36;
/// The annotation of a ResourceClaim that the scheduler created for a pod's extended resources.
pub(crate) const EXTENDED_CLAIM_ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";

/// The DeviceClasses by name. A cluster has few, and they rarely change.
#[derive(Clone, Default)]
pub(super) struct DeviceClasses {
    by_name: Arc<BTreeMap<String, Arc<DeviceClass>>>,
    /// The generation of the classes, renewed whenever one changes.
    stamp: u64,
}

impl DeviceClasses {
    pub(super) fn get(&self, name: &str) -> Option<&Arc<DeviceClass>> {
        self.by_name.get(name)
    }

    pub(super) fn set(&mut self, name: &str, class: Option<DeviceClass>) {
        let by_name = Arc::make_mut(&mut self.by_name);
        match class {
            Some(class) => by_name.insert(name.to_owned(), Arc::new(class)),
            None => by_name.remove(name),
        };
        self.stamp = next_stamp();
    }
}

impl Snapshot {
    /// Returns the name of the DeviceClass that provides an extended resource. Of several classes with this
    /// `extendedResourceName` the newest wins, and then the first by name.
    pub(crate) fn class_of_extended_resource(&self, resource: &str) -> Option<&str> {
        let classes = &self.devices.classes.by_name;
        if let Some(name) = resource.strip_prefix(IMPLICIT_PREFIX) {
            if !self.is_at_least(IMPLICIT_NAMES_SINCE) {
                return None;
            }
            return classes.get_key_value(name).map(|(name, _)| name.as_str());
        }

        let providers = classes.iter().filter(|(_, class)| {
            class_spec(class).and_then(|spec| spec.extended_resource_name.as_deref()) == Some(resource)
        });
        providers
            .min_by_key(|&(name, class)| (Reverse(&class.metadata.creation_timestamp), name))
            .map(|(name, _)| name.as_str())
    }

    /// Returns the generation of the DeviceClasses, which is renewed whenever one changes.
    pub(crate) fn device_classes_stamp(&self) -> u64 {
        self.devices.classes.stamp
    }
}

/// Returns the name and UID of the pod for whose extended resources a claim was created.
pub fn extended_claim_owner(claim: &ResourceClaim) -> Option<(&str, &str)> {
    if claim.metadata.annotations.as_ref()?.get(EXTENDED_CLAIM_ANNOTATION)? != "true" {
        return None;
    }
    let owner =
        claim.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))?;
    Some((owner.name.as_str(), owner.uid.as_str()))
}
