//! Which fields have owners at all.

use kube_api_schema::schema::{Definition, SchemaRef};
use serde_json::{Map, Value};

use super::compare::{Changes, maps};
use super::element;
use super::fields::Fields;
use super::owned::of_map;
use super::shape::Shape;
use crate::kinds::{Kind, Part};

/// What says which object it is, or is the server's.
const NEVER: [&str; 2] = ["apiVersion", "kind"];
const NEVER_IN_METADATA: [&str; 8] = [
    "creationTimestamp",
    "generation",
    "managedFields",
    "name",
    "namespace",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// An object of a kind, as far as the fields of a part have owners: what a write through that part does not touch is never owned by
/// whoever writes it.
#[derive(Debug, Clone)]
pub struct Scope {
    definition: SchemaRef,
    reset: &'static [&'static str],
}

impl Scope {
    pub fn new(kind: &Kind, part: Part) -> Self {
        let reset: &[&str] = match part {
            Part::Status => of_status(kind),
            _ if kind.subresource("status").is_some() => &["status"],
            _ => &[],
        };
        let definition = kind.strategy.merged_as().unwrap_or_else(|| kind.schema.clone());
        Self { definition, reset }
    }

    pub(super) fn definition(&self) -> &Definition {
        &self.definition
    }

    pub(super) fn shape(&self) -> Shape<'_> {
        Shape::Struct(&self.definition)
    }

    fn tracks(&self, name: &str) -> bool {
        !NEVER.contains(&name) && !self.reset.contains(&name)
    }

    fn tracks_metadata(&self, name: &str) -> bool {
        let is_reset = |path: &&str| path.strip_prefix("metadata.") == Some(name);
        !NEVER_IN_METADATA.contains(&name) && !self.reset.iter().any(is_reset)
    }

    /// What a new object says before anybody has written anything.
    pub(super) fn blank(&self) -> Value {
        let mut object = Value::Object(Map::new());
        self.definition.mend(&mut object);
        object
    }

    /// The fields in which two objects differ.
    pub fn changes(&self, old: &Value, new: &Value) -> Changes {
        let (old, new) = (old.as_object(), new.as_object());
        let shape = self.shape();
        let is_part = |name: &str| name != "metadata" && self.tracks(name);
        let mut changes = maps(old, new, shape, &is_part);
        if self.tracks("metadata") {
            let (old, new) = (metadata(old), metadata(new));
            let inner = maps(old, new, shape.field("metadata"), &|name| self.tracks_metadata(name));
            changes.set.unite(below_metadata(inner.set));
            changes.removed.unite(below_metadata(inner.removed));
        }
        changes
    }

    /// What somebody owns who applies this configuration.
    pub(super) fn owned(&self, config: &Value) -> Fields {
        let Some(map) = config.as_object() else { return Fields::default() };
        let is_part = |name: &str| name != "metadata" && self.tracks(name);
        let mut fields = of_map(map, self.shape(), &is_part);
        if let (Some(Value::Object(metadata)), true) = (map.get("metadata"), self.tracks("metadata")) {
            let shape = self.shape().field("metadata");
            fields.unite(below_metadata(of_map(metadata, shape, &|name| self.tracks_metadata(name))));
        }
        fields
    }
}

fn metadata(map: Option<&Map<String, Value>>) -> Option<&Map<String, Value>> {
    map?.get("metadata")?.as_object()
}

fn below_metadata(fields: Fields) -> Fields {
    Fields::of(vec![(element::field("metadata"), fields)])
}

/// What upstream takes back from a write of the status.
fn of_status(kind: &Kind) -> &'static [&'static str] {
    match (kind.group.as_ref(), kind.kind.as_ref()) {
        ("", "Pod") => &["spec", "metadata.deletionTimestamp", "metadata.ownerReferences"],
        ("apps", "Deployment") => &["spec", "metadata.labels"],
        (
            "admissionregistration.k8s.io"
            | "flowcontrol.apiserver.k8s.io"
            | "internal.apiserver.k8s.io"
            | "storagemigration.k8s.io",
            _,
        )
        | ("storage.k8s.io", "VolumeAttachment") => &["spec", "metadata"],
        _ => &["spec"],
    }
}
