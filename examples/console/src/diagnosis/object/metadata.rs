//! Accessors for the metadata that all objects have.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::jiff::Timestamp;
use kube::api::ObjectMeta;
use kube_ctrl_informer::Field;

use super::timestamp;
use crate::diagnosis::Link;

pub(crate) type Labels = BTreeMap<String, String>;

static NO_LABELS: Labels = Labels::new();

/// An object's type and metadata. An absent name, namespace or UID reads as an empty string.
///
/// Unlike `kube::ResourceExt`, this is dyn-compatible, so that one function can serve objects of all kinds.
pub(crate) trait Metadata {
    fn group(&self) -> &str;

    fn kind(&self) -> &str;

    fn metadata(&self) -> &ObjectMeta;

    fn name(&self) -> &str {
        self.metadata().name.as_deref().unwrap_or_default()
    }

    fn namespace(&self) -> &str {
        self.metadata().namespace.as_deref().unwrap_or_default()
    }

    fn uid(&self) -> &str {
        self.metadata().uid.as_deref().unwrap_or_default()
    }

    fn labels(&self) -> &Labels {
        self.metadata().labels.as_ref().unwrap_or(&NO_LABELS)
    }

    fn label(&self, key: &str) -> Option<&str> {
        self.labels().get(key).map(String::as_str)
    }

    fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata().annotations.as_ref()?.get(key).map(String::as_str)
    }

    fn created(&self) -> Option<Timestamp> {
        timestamp(self.metadata().creation_timestamp.as_ref())
    }

    fn is_deleting(&self) -> bool {
        self.metadata().deletion_timestamp.is_some()
    }

    fn owner_references(&self) -> &[OwnerReference] {
        self.metadata().owner_references.items()
    }

    /// Whether an owner reference has the kind and name of `owner`. UIDs are not compared.
    fn is_owned_by(&self, owner: &dyn Metadata) -> bool {
        self.owner_references()
            .iter()
            .any(|reference| reference.kind == owner.kind() && reference.name == owner.name())
    }

    fn link(&self) -> Link {
        Link {
            group: self.group().to_owned(),
            kind: self.kind().to_owned(),
            namespace: self.namespace().to_owned(),
            name: self.name().to_owned(),
        }
    }
}
