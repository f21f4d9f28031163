//! [`Kind`]: the description of one API resource in one version.

use std::borrow::Cow;
use std::sync::Arc;

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use kube_api_schema::schema::SchemaRef;
use kube_api_values::names::NameRule;
use serde_json::{Map, Value};

use super::validate::ratchet::{ValidatedObject, subtract_existing_errors};
use super::{KindRules, ScalePaths, Strategy, convert, metadata, semantic};
use crate::columns::Printer;
use crate::convert::Converter;

/// A string in a [`Kind`]: static for built-in kinds, owned for custom resources.
pub type CowStr = Cow<'static, str>;

/// Whether a kind is cluster-scoped or namespaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Scope {
    /// Objects are cluster-scoped.
    Cluster,
    /// Objects belong to a namespace.
    Namespaced,
}

/// A subresource, such as `status` or `scale`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subresource {
    /// The last segment of the URL path: `status`, `scale`, `log`.
    pub name: CowStr,
    /// The supported API verbs.
    pub verbs: Vec<CowStr>,
    /// The API group of the subresource's request and response objects.
    pub group: CowStr,
    /// The API version of the subresource's request and response objects.
    pub version: CowStr,
    /// The kind of the subresource's request and response objects.
    pub kind: CowStr,
}

/// A field that field selectors can use in list and watch requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SelectableField {
    /// The name in a field selector: `spec.nodeName`.
    pub name: CowStr,
    /// The field's JSON pointer in the stored object: `/spec/nodeName`.
    pub pointer: CowStr,
    /// The value that selectors see if the field is absent: the zero value of its type, or the JSON pointer
    /// of a fallback field.
    pub absent: CowStr,
}

impl SelectableField {
    /// Returns the JSON pointer of the field that is used when this field is absent.
    pub fn fallback_pointer(&self) -> Option<&str> {
        Some(&*self.absent).filter(|absent| absent.starts_with('/'))
    }
}

/// The group, resource and version under which objects are stored. All versions of a kind share it.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct StorageKey {
    /// The API group of the storage version.
    pub group: CowStr,
    /// The resource name of the storage version.
    pub plural: CowStr,
    /// The storage version.
    pub version: CowStr,
}

/// An API resource in one version: its names, verbs, schema, storage and strategy.
#[derive(Debug, Clone)]
pub struct Kind {
    /// The API group; empty for the core group.
    pub group: CowStr,
    /// The version: `v1`.
    pub version: CowStr,
    /// The kind: `Deployment`.
    pub kind: CowStr,
    /// The resource name: `deployments`.
    pub plural: CowStr,
    /// The singular resource name: `deployment`.
    pub singular: CowStr,
    /// The short names: `deploy`.
    pub short_names: Vec<CowStr>,
    /// The categories that the resource belongs to: `all`.
    pub categories: Vec<CowStr>,
    /// Whether the resource is cluster-scoped or namespaced.
    pub scope: Scope,
    /// The supported API verbs.
    pub verbs: Vec<CowStr>,
    /// The subresources, such as `status` and `scale`.
    pub subresources: Vec<Subresource>,
    /// The schema of the kind's objects.
    #[doc(hidden)]
    pub schema: SchemaRef,
    /// The selectable fields, besides `metadata.name` and `metadata.namespace`, which every kind has.
    pub fields: Vec<SelectableField>,
    /// The group, resource and version under which objects are stored.
    pub storage: StorageKey,
    /// Whether the resource is computed by a handler and never stored, like `TokenReview`.
    pub is_virtual: bool,
    /// Whether `metadata.generation` is incremented when the spec changes.
    pub generation: bool,
    /// The validation rule for `metadata.name`.
    pub name_rule: NameRule,
    /// The printer that converts objects to a `Table`.
    #[doc(hidden)]
    pub printer: Printer,
    /// The `kind` of lists; `None` means the kind's name followed by `List`.
    pub list_kind: Option<CowStr>,
    /// The warning sent with every response, if this API version is deprecated.
    pub deprecation: Option<CowStr>,
    /// The fields that the `scale` subresource exposes.
    pub scale: ScalePaths,
    /// The OpenAPI v3 schema that is published for a custom resource, as JSON.
    pub open_api: Option<Arc<str>>,
    /// Your hooks, which add to the kind's own defaulting and validation. Default: none.
    pub strategy: Arc<dyn Strategy>,
    /// The kind's own defaulting, validation and lifecycle.
    #[doc(hidden)]
    pub rules: Arc<dyn KindRules>,
    /// The typed validations. They are apart from `strategy`, so that setting that keeps them.
    #[doc(hidden)]
    pub validations: Vec<Arc<dyn Strategy>>,
}

impl Kind {
    /// Returns the `apiVersion`: `apps/v1`, or `v1` in the core group.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.to_string()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }

    /// Returns the group-qualified resource name used in errors: `deployments.apps`, or `pods` in the core group.
    pub fn group_resource(&self) -> String {
        if self.group.is_empty() {
            self.plural.to_string()
        } else {
            format!("{}.{}", self.plural, self.group)
        }
    }

    /// Returns the Kubernetes version whose schema a built-in kind uses.
    pub fn level(&self) -> Level {
        self.schema.level
    }

    /// Whether the resource is namespaced.
    pub fn is_namespaced(&self) -> bool {
        self.scope == Scope::Namespaced
    }

    /// Whether the resource supports the API verb.
    pub fn has_verb(&self, verb: &str) -> bool {
        self.verbs.iter().any(|v| v == verb)
    }

    /// Returns the subresource with this name.
    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources.iter().find(|s| s.name == name)
    }

    /// Returns the JSON pointer of a selectable field; `None` if the field is not selectable.
    pub fn field_pointer(&self, name: &str) -> Option<&str> {
        match name {
            "metadata.name" => Some("/metadata/name"),
            "metadata.namespace" if self.is_namespaced() => Some("/metadata/namespace"),
            _ => self.fields.iter().find(|f| f.name == name).map(|f| f.pointer.as_ref()),
        }
    }

    /// Applies defaults to an object, and sets its `apiVersion` and `kind`.
    pub fn default(&self, object: &mut Value) {
        let Value::Object(map) = object else { return };
        map.insert("apiVersion".to_owned(), self.api_version().into());
        map.insert("kind".to_owned(), self.kind.as_ref().into());
        map.entry("metadata").or_insert_with(|| Value::Object(Map::new()));
        self.rules.default(object);
        self.strategy.default(object);
    }

    /// Prepares an object for creation: resets its status to the initial value and sets `metadata.generation` to 1.
    pub fn prepare_create(&self, object: &mut Value) {
        if self.has_status_subresource()
            && !self.rules.lifecycle().keeps_status
            && let Value::Object(map) = object
        {
            match self.schema.value_when_unset("status") {
                Some(status) => map.insert("status".to_owned(), status),
                None => map.remove("status"),
            };
        }

        let generation = if self.generation { Some(1) } else { None };
        metadata::set_generation(object, generation);

        self.rules.prepare_create(object);
        self.strategy.prepare_create(object);
    }

    /// Prepares an update of the main resource: restores the fields that it may not change, and increments
    /// the generation if anything but metadata and status changed.
    pub fn prepare_update(&self, new: &mut Value, old: &Value) {
        if self.has_status_subresource()
            && let (Value::Object(new), Value::Object(old)) = (&mut *new, old)
        {
            restore(new, old, "status");
            if !old.contains_key("status")
                && let Some(status) = self.schema.value_when_unset("status")
            {
                new.insert("status".to_owned(), status);
            }
        }

        // The generation comes last, because the hooks may undo a change.
        self.rules.prepare_update(new, old);
        self.strategy.prepare_update(new, old);
        self.update_generation(new, old);
    }

    /// Increments `metadata.generation` if the spec changed.
    pub(super) fn update_generation(&self, new: &mut Value, old: &Value) {
        let mut generation = metadata::generation(old);
        if self.generation && self.is_new_generation(new, old) {
            generation = Some(generation.unwrap_or(0) + 1);
        }
        metadata::set_generation(new, generation);
    }

    fn is_new_generation(&self, new: &Value, old: &Value) -> bool {
        if let Some(field) = self.rules.lifecycle().generation_metadata_field
            && non_empty_metadata_map(new, field) != non_empty_metadata_map(old, field)
        {
            return true;
        }

        // A custom resource is already defaulted, except by the request's version, whose defaults are a change.
        if self.rules.crd_versions().is_some() {
            return !self.has_identical_spec(new, old);
        }
        !self.has_same_spec(new, old)
    }

    /// Whether two objects are equal apart from metadata and status. Compares the JSON first as a fast path,
    /// then the normalized objects.
    pub(super) fn has_same_spec(&self, new: &Value, old: &Value) -> bool {
        self.has_identical_spec(new, old)
            || self.has_identical_spec(&semantic::normalize(self, new), &semantic::normalize(self, old))
    }

    /// Whether two objects have the same JSON apart from metadata and status.
    fn has_identical_spec(&self, new: &Value, old: &Value) -> bool {
        let has_status = self.has_status_subresource();
        spec_fields(new, has_status).eq(spec_fields(old, has_status))
    }

    fn has_status_subresource(&self) -> bool {
        self.subresource("status").is_some()
    }

    /// Prepares a status update: restores everything except the status and some metadata.
    pub fn prepare_status_update(&self, new: &mut Value, old: &Value) {
        if let (Value::Object(new), Value::Object(old)) = (&mut *new, old) {
            let is_updatable = |key: &str| key == "status" || key == "metadata";
            new.retain(|key, _| is_updatable(key) || old.contains_key(key));
            for key in old.keys() {
                if !is_updatable(key) {
                    restore(new, old, key);
                }
            }
        }

        metadata::restore_for_status_update(self, new, old);
        self.rules.prepare_status_update(new, old);
        self.strategy.prepare_status_update(new, old);
    }

    /// Validates a new object.
    pub fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = metadata::validate(self, object);
        errors.extend(self.rules.validate(object));
        self.or_hook_errors(errors, object, None)
    }

    /// Validates an update from `old` to `new`.
    pub fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        self.validate_update_with_warnings(new, old, &|_| {})
    }

    /// Validates an update, and calls `warn` for each violation that ratcheting tolerates with a warning.
    pub(super) fn validate_update_with_warnings(
        &self,
        new: &Value,
        old: &Value,
        warn: &dyn Fn(String),
    ) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(new, old);
        errors.extend(self.validate_with_ratcheting(new, old, warn));
        errors.extend(semantic::semantic_errors(self, new, old, |new, old| {
            self.rules.validate_update(new, old)
        }));
        self.or_hook_errors(errors, new, Some(old))
    }

    /// Validates a status update from `old` to `new`.
    pub fn validate_status_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        self.validate_status_update_with_warnings(new, old, &|_| {})
    }

    /// Validates a status update, and calls `warn` for each violation that ratcheting tolerates with a warning.
    pub(super) fn validate_status_update_with_warnings(
        &self,
        new: &Value,
        old: &Value,
        warn: &dyn Fn(String),
    ) -> Vec<FieldError> {
        let mut errors = metadata::validate_update(new, old);
        errors.extend(semantic::semantic_errors(self, new, old, |new, old| {
            self.rules.validate_status_update(new, old, warn)
        }));
        self.or_hook_errors(errors, new, Some(old))
    }

    /// Returns `errors`, or if there are none, those of the caller's hooks, which expect an otherwise valid object.
    pub(super) fn or_hook_errors(
        &self,
        errors: Vec<FieldError>,
        new: &Value,
        old: Option<&Value>,
    ) -> Vec<FieldError> {
        if !errors.is_empty() {
            return errors;
        }
        let errors = self.hook_errors(new, old);
        match old {
            // The old object is validated as a new one, so that a rule about updates is never taken for an old error.
            Some(old) if !errors.is_empty() && self.has_same_spec(new, old) => subtract_existing_errors(
                ValidatedObject { object: new, errors },
                ValidatedObject { object: old, errors: self.hook_errors(old, None) },
            ),
            _ => errors,
        }
    }

    fn hook_errors(&self, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
        let hooks = self.validations.iter().chain([&self.strategy]);
        let mut errors: Vec<_> = hooks.flat_map(|hook| hook.validate(new, old)).collect();
        // Each typed validation reports an object that it cannot decode.
        errors.dedup();
        errors
    }

    /// Returns the warnings for the client that creates an object, or updates it from `old`.
    pub fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let mut warnings = match old {
            Some(old) => self.rules.warnings_on_update(new, old),
            None => self.rules.warnings(new),
        };
        warnings.extend(self.strategy.warnings(new, old));
        warnings
    }

    /// Returns the converter between the kind's versions, if it needs one.
    pub fn converter(&self) -> Option<Arc<dyn Converter>> {
        self.rules.converter(self.strategy.converter())
    }

    /// Returns the `apiVersion` and `kind` of the responses of a subresource, or of the main resource if
    /// `subresource` is empty; `None` if there is no such subresource.
    pub fn response_type(&self, subresource: &str) -> Option<(String, &str)> {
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

    /// Returns the `kind` of this resource's lists, such as `PodList`.
    pub fn list_kind(&self) -> String {
        self.list_kind.as_deref().map_or_else(|| format!("{}List", self.kind), str::to_owned)
    }

    /// Whether stored objects must be converted before this version serves them, so that their bytes cannot
    /// be passed through.
    pub fn converts(&self) -> bool {
        !self.is_storage_version() || self.rules.reading() != 0
    }

    /// Whether this is the storage version.
    pub fn is_storage_version(&self) -> bool {
        self.storage.group == self.group && self.storage.version == self.version
    }

    /// Whether the watch cache holds objects in this API version, so that they are served without conversion.
    pub fn is_cached(&self) -> bool {
        self.is_storage_version() || self.converter().is_some()
    }

    /// Returns the `apiVersion` of the storage version, such as `apps/v1`.
    pub fn storage_api_version(&self) -> String {
        let StorageKey { group, version, .. } = &self.storage;
        if group.is_empty() { version.to_string() } else { format!("{group}/{version}") }
    }

    /// Converts an object from this version to the storage version.
    pub fn to_storage(&self, object: &mut Value) {
        if !self.is_storage_version() {
            convert::to_storage(self, object);
        }
    }

    /// Converts a stored object to this version.
    pub fn from_storage(&self, object: &mut Value) {
        if self.converts() {
            convert::from_storage(self, object);
        }
    }
}

/// Copies a field from `old` to `new`. Compares first, because the values are usually equal and comparing is
/// cheaper than cloning.
fn restore(new: &mut Map<String, Value>, old: &Map<String, Value>, key: &str) {
    match old.get(key) {
        Some(value) if new.get(key) == Some(value) => None,
        Some(value) => new.insert(key.to_owned(), value.clone()),
        None => new.remove(key),
    };
}

/// Returns a map in the metadata, such as `labels`. An empty map counts as absent.
fn non_empty_metadata_map<'v>(object: &'v Value, field: &str) -> Option<&'v Map<String, Value>> {
    object["metadata"][field].as_object().filter(|map| !map.is_empty())
}

/// Iterates over the top-level fields that count as an object's spec.
fn spec_fields(object: &Value, has_status_subresource: bool) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten().filter(move |(key, _)| match key.as_str() {
        "apiVersion" | "kind" | "metadata" => false,
        // Without a `status` subresource, the status counts as part of the spec.
        "status" => !has_status_subresource,
        _ => true,
    })
}
