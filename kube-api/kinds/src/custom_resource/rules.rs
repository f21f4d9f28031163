//! The rules for custom resources: pruning, defaulting and validation for one CRD version.

use std::sync::Arc;

use kube_api_schema::field::{FieldError, FieldErrorKind};
use kube_api_schema::object::{meta_list, meta_mut, resource_version_precondition};
use kube_api_schema::schema::SchemaRef;
use serde_json::Value;

use super::custom_converter::CustomConverter;
use crate::convert::{Converter, CrdVersions};
use crate::crd::structural_schema::{StructuralSchema, VersionSchemas};
use crate::crd::{embedded, lists, pruning, values};
use crate::kinds::{KindRules, Lifecycle, ScalePaths};
use crate::rules::CelValidationRules;

/// The maximum number of validation errors reported for an object.
const MAX_ERRORS: usize = 1000;

/// The [`KindRules`] of one version of a custom resource.
#[derive(Debug)]
pub(super) struct CustomResourceRules {
    pub(super) schema: Arc<StructuralSchema>,
    /// The schema of the storage version.
    pub(super) storage_schema: Arc<StructuralSchema>,
    /// An ID that changes when the decoding of stored objects does, such as a hash of the storage schema.
    pub(super) decoder_id: u64,
    /// The schemas of all versions.
    pub(super) schemas: Arc<VersionSchemas>,
    pub(super) api_version: String,
    pub(super) versions: Arc<CrdVersions>,
    /// The paths of the `scale` subresource, if this version has it.
    pub(super) scale: Option<ScalePaths>,
    /// Whether the CRD is being deleted.
    pub(super) is_terminating: bool,
    /// The schema's `x-kubernetes-validations`, if it has any.
    pub(super) cel_rules: Option<CelValidationRules>,
    /// The converter to other versions, if the CRD needs one.
    pub(super) converter: Option<Arc<dyn Converter>>,
}

impl KindRules for CustomResourceRules {
    fn merged_as(&self) -> Option<SchemaRef> {
        Some(self.versions.get(&self.api_version)?.apply_schema.clone())
    }

    fn crd_versions(&self) -> Option<&CrdVersions> {
        Some(&self.versions)
    }

    fn prune(&self, object: &mut Value) -> Vec<String> {
        pruning::prune(&self.schema, object)
    }

    fn default(&self, object: &mut Value) {
        pruning::apply_defaults(&self.schema, object);
    }

    /// A status update keeps the old metadata, except for `managedFields` and `resourceVersion`.
    fn prepare_status_update(&self, new: &mut Value, old: &Value) {
        let mut metadata = old.get("metadata").cloned().unwrap_or_default();
        for key in ["managedFields", "resourceVersion"] {
            let given = meta_mut(new).and_then(|given| given.remove(key));
            if let Some(map) = metadata.as_object_mut() {
                match given {
                    Some(given) => map.insert(key.to_owned(), given),
                    None => map.remove(key),
                };
            }
        }
        if let Some(new) = new.as_object_mut() {
            new.insert("metadata".to_owned(), metadata);
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = values::validate(&self.schema, object, "");
        errors.extend(self.validate_scale(object));
        errors.extend(embedded::validate(&self.schema, object));
        errors.extend(lists::validate(&self.schema, object));
        errors.truncate(MAX_ERRORS);
        // Without an old object nothing is ratcheted, so there are no warnings.
        self.validate_cel_rules(&mut errors, object, None, &|_| {});
        errors
    }

    fn validate_ratcheting(
        &self,
        new: &Value,
        old: &Value,
        warn: &dyn Fn(String),
    ) -> Option<Vec<FieldError>> {
        let mut errors = values::validate_with_ratcheting(&self.schema, new, Some(old), "");
        errors.extend(ratcheted_errors(new, old, |object| self.validate_scale(object)));
        errors.extend(ratcheted_errors(new, old, |object| embedded::validate(&self.schema, object)));
        errors.extend(self.new_duplicates(new, old));
        errors.truncate(MAX_ERRORS);
        self.validate_cel_rules(&mut errors, new, Some(old), warn);
        Some(errors)
    }

    fn validate_status_update(&self, new: &Value, old: &Value, warn: &dyn Fn(String)) -> Vec<FieldError> {
        let mut errors = Vec::new();
        if let Some(status) = new.get("status")
            && let Some(schema) = self.schema.properties.get("status")
        {
            errors = values::validate_with_ratcheting(schema, status, old.get("status"), "status");
        }
        errors.extend(ratcheted_errors(new, old, |object| self.validate_scale(object)));
        errors.extend(self.new_duplicates(new, old));
        errors.truncate(MAX_ERRORS);
        self.validate_cel_rules(&mut errors, new, Some(old), warn);
        errors
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        // An object with a resourceVersion is not new, and `warnings_on_update` covers the finalizers that it gains.
        if resource_version_precondition(object).is_some() {
            return Vec::new();
        }
        finalizer_warnings(object, &[])
    }

    fn warnings_on_update(&self, new: &Value, old: &Value) -> Vec<String> {
        finalizer_warnings(new, &meta_list(old, "finalizers"))
    }

    fn lifecycle(&self) -> Lifecycle {
        Lifecycle {
            unconditional_update: false,
            strategic_merge: false,
            is_ending: self.is_terminating,
            ..Lifecycle::DEFAULT
        }
    }

    fn write_stored(&self, object: &mut Value) {
        pruning::prune(&self.storage_schema, object);
    }

    fn read_stored(&self, object: &mut Value) {
        pruning::prune(&self.storage_schema, object);
        pruning::apply_defaults(&self.storage_schema, object);
        if !Arc::ptr_eq(&self.schema, &self.storage_schema) {
            pruning::prune(&self.schema, object);
        }
    }

    fn reading(&self) -> u64 {
        self.decoder_id
    }

    fn converter(&self, custom: Option<Arc<dyn Converter>>) -> Option<Arc<dyn Converter>> {
        match custom {
            Some(inner) => Some(Arc::new(CustomConverter { inner, schemas: Arc::clone(&self.schemas) })),
            None => self.converter.clone(),
        }
    }
}

impl CustomResourceRules {
    /// Reports duplicate items in `set` and `map` lists, unless the old object has any.
    fn new_duplicates(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let duplicates = lists::validate(&self.schema, new);
        let is_tolerated = !duplicates.is_empty() && !lists::validate(&self.schema, old).is_empty();
        if is_tolerated { Vec::new() } else { duplicates }
    }

    /// Evaluates the CEL rules, unless `errors` shows that the object does not match its schema.
    fn validate_cel_rules(
        &self,
        errors: &mut Vec<FieldError>,
        new: &Value,
        old: Option<&Value>,
        warn: &dyn Fn(String),
    ) {
        use FieldErrorKind::{NotSupported, Required, TooLong, TooMany, TypeInvalid};

        let Some(rules) = &self.cel_rules else { return };
        let violates_schema = errors
            .iter()
            .any(|error| matches!(error.kind, NotSupported | Required | TooLong | TooMany | TypeInvalid));
        if violates_schema {
            let detail = "some validation rules were not checked because the object was invalid; correct the existing errors to complete validation";
            errors.push(FieldError::invalid("<nil>", Value::Null, detail));
        } else {
            errors.extend(rules.validate(new, old, warn));
        }
    }

    /// Validates the replica counts that the `scale` subresource exposes.
    fn validate_scale(&self, object: &Value) -> Vec<FieldError> {
        let Some(scale) = &self.scale else { return Vec::new() };

        let mut errors = Vec::new();
        for pointer in [&scale.spec, &scale.status] {
            let Some(replicas) = object.pointer(pointer).and_then(Value::as_i64) else { continue };
            let detail = if replicas < 0 {
                "should be a non-negative integer".to_owned()
            } else if replicas > i64::from(i32::MAX) {
                format!("should be less than or equal to {}", i32::MAX)
            } else {
                continue;
            };
            errors.push(FieldError::invalid(pointer.replace('/', "."), replicas, detail));
        }
        errors
    }
}

/// Returns the errors of `new` that `old` does not have (validation ratcheting).
fn ratcheted_errors(
    new: &Value,
    old: &Value,
    validate: impl Fn(&Value) -> Vec<FieldError>,
) -> Vec<FieldError> {
    let mut errors = validate(new);
    if !errors.is_empty() {
        let old_errors = validate(old);
        errors.retain(|error| !old_errors.contains(error));
    }
    errors
}

/// Warns of unqualified finalizers other than the `existing` ones.
fn finalizer_warnings(object: &Value, existing: &[&str]) -> Vec<String> {
    const STANDARD: [&str; 3] = ["foregroundDeletion", "kubernetes", "orphan"];

    let mut warnings = Vec::new();
    for name in meta_list(object, "finalizers") {
        if existing.contains(&name) || name.contains('/') || STANDARD.contains(&name) {
            continue;
        }

        let hint = if name.contains('.') { " including a path (/)" } else { "" };
        warnings.push(format!(
            "metadata.finalizers: {name:?}: prefer a domain-qualified finalizer name{hint} to avoid accidental \
             conflicts with other finalizer writers"
        ));
    }
    warnings
}
