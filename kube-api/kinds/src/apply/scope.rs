//! Determines which fields of a kind are tracked in `managedFields`.
#![expect(missing_docs, reason = "internal")]

use kube_api_schema::Level;
use kube_api_schema::schema::{Definition, SchemaRef};
use serde_json::{Map, Value};

use super::compare::{FieldChanges, compare_maps};
use super::element;
use super::field_set::FieldSet;
use super::merge_strategy::MergeStrategy;
use super::owned::map_to_field_set;
use crate::kinds::{Kind, ResourceOrSubresource};

/// The fields that are never tracked, because they identify the object or are set by the server.
const UNTRACKED_FIELDS: [&str; 2] = ["apiVersion", "kind"];
const UNTRACKED_METADATA_FIELDS: [&str; 8] = [
    "creationTimestamp",
    "generation",
    "managedFields",
    "name",
    "namespace",
    "resourceVersion",
    "selfLink",
    "uid",
];

const EPHEMERAL_CONTAINER_FIELDS: &[&str] = &["spec.ephemeralContainers"];
const RESIZABLE_FIELDS: &[&str] = &[
    "spec.resources",
    "spec.containers.*.resources",
    "spec.containers.*.resizePolicy",
    "spec.initContainers.*.resources",
    "spec.initContainers.*.resizePolicy",
];

/// The tracked fields of a kind, for writes to the main resource or one subresource. Fields that such a write
/// resets are never owned by its manager.
#[derive(Debug, Clone)]
pub struct ManagedFieldsScope {
    definition: SchemaRef,
    /// The dotted paths of the fields whose changes the write discards.
    reset_fields: &'static [&'static str],
    /// The only fields that the write can change, if there is such a limit.
    writable_fields: Option<&'static [&'static str]>,
}

impl ManagedFieldsScope {
    pub fn new(kind: &Kind, part: ResourceOrSubresource) -> Self {
        let reset_fields: &[&str] = match part {
            ResourceOrSubresource::Status => status_reset_fields(kind),
            ResourceOrSubresource::Approval => &["spec", "status.certificate"],
            _ if kind.subresource("status").is_some() => &["status"],
            _ => &[],
        };
        let writable_fields = match part {
            ResourceOrSubresource::EphemeralContainers => Some(EPHEMERAL_CONTAINER_FIELDS),
            ResourceOrSubresource::Resize => Some(RESIZABLE_FIELDS),
            _ => None,
        };
        Self { definition: apply_schema(kind), reset_fields, writable_fields }
    }

    /// Returns the scope of a write that resets no fields.
    pub fn unrestricted(definition: SchemaRef) -> Self {
        Self { definition, reset_fields: &[], writable_fields: None }
    }

    pub(super) fn for_version(&self, kind: &Kind) -> Self {
        Self { definition: apply_schema(kind), ..*self }
    }

    /// Drops the nested fields that the write cannot change.
    fn restrict(&self, mut fields: FieldSet) -> FieldSet {
        // A top-level field that is reset never enters the set, because `tracks` skips it.
        for path in self.reset_fields.iter().filter(|path| path.contains('.')) {
            fields.subtract(&fields.under(path));
        }
        let Some(writable_fields) = self.writable_fields else { return fields };

        let mut writable = FieldSet::default();
        for path in writable_fields {
            writable.union_with(fields.under(path));
        }
        writable
    }

    pub(super) fn definition(&self) -> &Definition {
        &self.definition
    }

    pub(super) fn shape(&self) -> MergeStrategy<'_> {
        MergeStrategy::Struct(&self.definition)
    }

    fn tracks(&self, name: &str) -> bool {
        !UNTRACKED_FIELDS.contains(&name) && !self.reset_fields.contains(&name)
    }

    /// Returns an empty object of this kind, before any manager has set a field.
    pub(super) fn empty_object(&self) -> Value {
        let mut object = Value::Object(Map::new());
        self.definition.coerce(&mut object);
        object
    }

    /// Returns the tracked fields that differ between two objects.
    pub fn changes(&self, old: &Value, new: &Value) -> FieldChanges {
        let old = old.as_object();
        let new = new.as_object();
        let shape = self.shape();

        // `metadata` is compared separately, because it has untracked fields of its own.
        let mut changes = compare_maps(old, new, shape, &|name| name != "metadata" && self.tracks(name));
        if self.tracks("metadata") {
            let old = metadata(old);
            let new = metadata(new);
            let inner = compare_maps(old, new, shape.field("metadata"), &tracks_metadata);
            changes.added_or_modified.union_with(under_metadata(inner.added_or_modified));
            changes.removed.union_with(under_metadata(inner.removed));
        }
        FieldChanges {
            added_or_modified: self.restrict(changes.added_or_modified),
            removed: self.restrict(changes.removed),
        }
    }

    /// Returns the fields that a manager owns by applying `config`.
    pub(super) fn applied_fields(&self, config: &Value) -> FieldSet {
        let Some(map) = config.as_object() else { return FieldSet::default() };

        let mut fields = map_to_field_set(map, self.shape(), &|name| name != "metadata" && self.tracks(name));
        if self.tracks("metadata")
            && let Some(Value::Object(metadata)) = map.get("metadata")
        {
            let shape = self.shape().field("metadata");
            fields.union_with(under_metadata(map_to_field_set(metadata, shape, &tracks_metadata)));
        }
        self.restrict(fields)
    }
}

fn apply_schema(kind: &Kind) -> SchemaRef {
    kind.rules.merged_as().unwrap_or_else(|| kind.schema.clone())
}

fn tracks_metadata(name: &str) -> bool {
    !UNTRACKED_METADATA_FIELDS.contains(&name)
}

fn metadata(map: Option<&Map<String, Value>>) -> Option<&Map<String, Value>> {
    map?.get("metadata")?.as_object()
}

fn under_metadata(fields: FieldSet) -> FieldSet {
    FieldSet::from_children(vec![(element::field("metadata"), fields)])
}

/// Returns the fields that upstream resets on a write to the `status` subresource.
fn status_reset_fields(kind: &Kind) -> &'static [&'static str] {
    match (kind.group.as_ref(), kind.kind.as_ref()) {
        ("", "Pod") => &["spec", "metadata.deletionTimestamp", "metadata.ownerReferences"],
        ("apps", "Deployment") => &["spec", "metadata.labels"],
        ("certificates.k8s.io", "CertificateSigningRequest") => &["spec", "status.conditions"],
        (
            "apiregistration.k8s.io"
            | "resource.k8s.io"
            | "admissionregistration.k8s.io"
            | "flowcontrol.apiserver.k8s.io"
            | "internal.apiserver.k8s.io"
            | "storagemigration.k8s.io",
            _,
        )
        | ("networking.k8s.io", "ServiceCIDR")
        | ("storage.k8s.io", "VolumeAttachment") => &["spec", "metadata"],
        _ if kind.rules.crd_versions().is_some_and(|crd| crd.level >= Level::V1_36) => &["spec", "metadata"],
        _ => &["spec"],
    }
}
