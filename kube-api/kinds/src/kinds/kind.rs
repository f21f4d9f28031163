//! One kind.

use std::borrow::Cow;
use std::sync::Arc;

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use kube_api_schema::names::NameRule;
use kube_api_schema::schema::SchemaRef;
use serde_json::{Map, Value};

use super::strategy::Strategy;
use super::{convert, decoded, metadata, rows};
use crate::table::Printer;

/// Text of a row: static for built-in kinds, owned for custom resources.
#[doc(hidden)]
pub type Text = Cow<'static, str>;

/// Whether objects of a kind live in namespaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Scope {
    /// One per cluster.
    Cluster,
    /// One per namespace.
    Namespaced,
}

/// A part of an object with an address of its own.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subresource {
    /// The last part of the path: `status`, `scale`, `log`.
    pub name: Text,
    /// What can be done with it.
    pub verbs: Vec<Text>,
    /// Group, version and kind of what it takes and returns.
    pub group: Text,
    /// See `group`.
    pub version: Text,
    /// See `group`.
    pub kind: Text,
}

impl Subresource {
    /// What the objects that it takes look like.
    #[doc(hidden)]
    pub fn schema(&self, level: Level) -> Option<SchemaRef> {
        rows::definition(level, &self.group, &self.version, &self.kind)
    }
}

/// A field that lists and watches can select by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelectableField {
    /// The name in a field selector: `spec.nodeName`.
    pub name: Text,
    /// The JSON pointer in an object as stored: `/spec/nodeName`.
    pub pointer: Text,
    /// What selectors compare where nothing is stored: the zero of the field's type, or the pointer of a field that stands in for it.
    pub absent: Text,
}

impl SelectableField {
    /// The pointer of the field whose value counts where this one has none.
    #[doc(hidden)]
    pub fn stand_in(&self) -> Option<&str> {
        Some(&*self.absent).filter(|absent| absent.starts_with('/'))
    }
}

/// Under which name objects are stored; versions of one kind share it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StorageKey {
    /// The group of the version objects are stored in.
    pub group: Text,
    /// The plural of that version.
    pub plural: Text,
    /// The version objects are stored in.
    pub version: Text,
}

/// One kind in one version.
#[derive(Debug, Clone)]
pub struct Kind {
    /// The API group; empty for the core group.
    pub group: Text,
    /// The version: `v1`.
    pub version: Text,
    /// The kind: `Deployment`.
    pub kind: Text,
    /// The resource name: `deployments`.
    pub plural: Text,
    /// What kubectl accepts for one: `deployment`.
    pub singular: Text,
    /// Abbreviations: `deploy`.
    pub short_names: Vec<Text>,
    /// Groups of kinds it belongs to: `all`.
    pub categories: Vec<Text>,
    /// Whether objects live in namespaces.
    pub scope: Scope,
    /// What can be done with objects.
    pub verbs: Vec<Text>,
    /// Parts with an address of their own.
    pub subresources: Vec<Subresource>,
    /// What an object looks like.
    pub schema: SchemaRef,
    /// Fields to select by, besides `metadata.name` and `metadata.namespace`, which every kind has.
    pub fields: Vec<SelectableField>,
    /// Where objects are stored.
    pub storage: StorageKey,
    /// Answered by code, never stored (reviews).
    pub is_virtual: bool,
    /// Whether `metadata.generation` counts changes of the specification.
    pub generation: bool,
    /// What names are valid.
    pub name_rule: NameRule,
    /// How objects are printed as a table.
    pub printer: Printer,
    /// What only this kind does.
    pub strategy: Arc<dyn Strategy>,
}

impl Kind {
    /// `apps/v1`, or `v1` in the core group.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.to_string()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }

    /// `deployments.apps`, or `pods` in the core group: how errors name the resource.
    pub fn group_resource(&self) -> String {
        if self.group.is_empty() {
            self.plural.to_string()
        } else {
            format!("{}.{}", self.plural, self.group)
        }
    }

    /// The level that a built-in kind is of.
    #[doc(hidden)]
    pub fn level(&self) -> Level {
        self.schema.level
    }

    /// Whether objects live in namespaces.
    pub fn is_namespaced(&self) -> bool {
        self.scope == Scope::Namespaced
    }

    /// Whether objects can be asked for this.
    pub fn has_verb(&self, verb: &str) -> bool {
        self.verbs.iter().any(|v| v == verb)
    }

    /// The part of this name.
    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources.iter().find(|s| s.name == name)
    }

    /// Where a selectable field lies. `None`: not selectable.
    pub fn field_pointer(&self, name: &str) -> Option<&str> {
        match name {
            "metadata.name" => Some("/metadata/name"),
            "metadata.namespace" if self.is_namespaced() => Some("/metadata/namespace"),
            _ => self.fields.iter().find(|f| f.name == name).map(|f| f.pointer.as_ref()),
        }
    }

    /// Fills in what the client left out, `apiVersion` and `kind` included.
    pub fn default(&self, object: &mut Value) {
        let Value::Object(map) = object else { return };
        map.insert("apiVersion".to_owned(), self.api_version().into());
        map.insert("kind".to_owned(), self.kind.as_ref().into());
        map.entry("metadata").or_insert_with(|| Value::Object(Map::new()));
        self.strategy.default(object);
    }

    /// Brings a new object into its initial state: the status of one that nobody has looked at, generation 1.
    pub fn prepare_create(&self, object: &mut Value) {
        if let (Value::Object(map), Some(_), false) =
            (&mut *object, self.subresource("status"), self.strategy.lifecycle().keeps_status)
        {
            match self.schema.initial("status") {
                Some(status) => map.insert("status".to_owned(), status),
                None => map.remove("status"),
            };
        }
        metadata::set_generation(object, self.generation.then_some(1));
        self.strategy.prepare_create(object);
    }

    /// Restores what an update of the whole object may not touch, and counts the generation up when anything but
    /// metadata and status changed.
    pub fn prepare_update(&self, new: &mut Value, old: &Value) {
        if let (Value::Object(new), Value::Object(old), Some(_)) =
            (&mut *new, old, self.subresource("status"))
        {
            restore(new, old, "status");
            if let (None, Some(status)) = (old.get("status"), self.schema.initial("status")) {
                new.insert("status".to_owned(), status);
            }
        }
        self.strategy.prepare_update(new, old);
        self.count_generation(new, old);
    }

    /// Counts up when the specification changes.
    pub(super) fn count_generation(&self, new: &mut Value, old: &Value) {
        let before = metadata::generation(old);
        let entries = |object, key: &str| {
            Value::as_object(&Value::get(object, "metadata")?[key]).filter(|map| !map.is_empty())
        };
        let differs = |key| entries(new, key) != entries(old, key);
        let bump = self.generation
            && (self.strategy.lifecycle().generation_counts.is_some_and(differs)
                || !self.same_specification(new, old));
        metadata::set_generation(new, if bump { Some(before.unwrap_or(0) + 1) } else { before });
    }

    /// Whether two objects are the same, apart from metadata and status: as text, which is the quick answer, or else as what the
    /// text says.
    pub(super) fn same_specification(&self, new: &Value, old: &Value) -> bool {
        // What has no part of its own belongs to the specification.
        let has_status = self.subresource("status").is_some();
        same_specification(has_status, new, old)
            || same_specification(has_status, &decoded::decoded(self, new), &decoded::decoded(self, old))
    }

    /// Restores everything that an update of the status may not touch: all but the status and some metadata.
    pub fn prepare_status_update(&self, new: &mut Value, old: &Value) {
        if let (Value::Object(new), Value::Object(old)) = (&mut *new, old) {
            let is_own = |key: &str| key == "status" || key == "metadata";
            new.retain(|key, _| is_own(key) || old.contains_key(key));
            old.keys().filter(|key| !is_own(key)).for_each(|key| restore(new, old, key));
        }
        metadata::keep_for_status(new, old);
        self.strategy.prepare_status_update(new, old);
    }

    /// What is wrong with a new object.
    pub fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate(self, object);
        errors.extend(self.strategy.validate(object));
        errors
    }

    /// What is wrong with changing `old` to `new`.
    pub fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(self, new, old);
        errors.extend(self.new_complaints(new, old));
        let compare = |new: &Value, old: &Value| self.strategy.validate_update(new, old);
        errors.extend(decoded::complaints(self, new, old, compare));
        errors
    }

    /// What is wrong with changing the status of `old` to that of `new`.
    pub fn validate_status_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(self, new, old);
        let compare = |new: &Value, old: &Value| self.strategy.validate_status_update(new, old);
        errors.extend(decoded::complaints(self, new, old, compare));
        errors
    }

    /// What the client should be warned about.
    pub fn warnings(&self, object: &Value) -> Vec<String> {
        self.strategy.warnings(object)
    }

    /// `apiVersion` and `kind` of what an address of this kind answers; `None`: it has no such part.
    #[doc(hidden)]
    pub fn answers(&self, subresource: &str) -> Option<(String, &str)> {
        if subresource.is_empty() {
            return Some((self.api_version(), &self.kind));
        }
        let part = self.subresource(subresource)?;
        let version = match part.group.as_ref() {
            "" => part.version.to_string(),
            group => format!("{group}/{}", part.version),
        };
        Some((version, &part.kind))
    }

    /// The `kind` of lists.
    #[doc(hidden)]
    pub fn list_kind(&self) -> String {
        self.strategy.list_kind().map_or_else(|| format!("{}List", self.kind), str::to_owned)
    }

    /// Whether stored objects differ from what this version serves, so that bytes cannot be passed through.
    pub fn converts(&self) -> bool {
        !self.is_stored() || self.strategy.reading() != 0
    }

    /// Whether this is the version that objects are stored in.
    #[doc(hidden)]
    pub fn is_stored(&self) -> bool {
        self.storage.group == self.group && self.storage.version == self.version
    }

    /// Whether the cache that this version is read from has objects in this version.
    #[doc(hidden)]
    pub fn is_cached(&self) -> bool {
        self.is_stored() || self.strategy.converter().is_some()
    }

    /// `apps/v1` of the version objects are stored in.
    #[doc(hidden)]
    pub fn stored_version(&self) -> String {
        let StorageKey { group, version, .. } = &self.storage;
        if group.is_empty() { version.to_string() } else { format!("{group}/{version}") }
    }

    /// Rewrites an object of this version into the version objects are stored in.
    pub fn to_storage(&self, object: &mut Value) {
        if !self.is_stored() {
            convert::to_storage(self, object);
        }
    }

    /// Rewrites a stored object into this version.
    pub fn from_storage(&self, object: &mut Value) {
        if self.converts() {
            convert::from_storage(self, object);
        }
    }
}

/// Puts `old`'s value of a field into `new`. Mostly it is there already, and to find that out is cheaper than to copy it.
fn restore(new: &mut Map<String, Value>, old: &Map<String, Value>, key: &str) {
    match old.get(key) {
        Some(value) if new.get(key) == Some(value) => None,
        Some(value) => new.insert(key.to_owned(), value.clone()),
        None => new.remove(key),
    };
}

fn same_specification(has_status: bool, new: &Value, old: &Value) -> bool {
    let is_state =
        |key: &str| matches!(key, "metadata" | "apiVersion" | "kind") || (has_status && key == "status");
    let specification = |object| {
        let fields = Value::as_object(object).into_iter().flatten();
        fields.filter(move |(key, _)| !is_state(key))
    };
    specification(new).eq(specification(old))
}
