//! The rules of one version of a custom resource.

use std::sync::Arc;

use kube_api_schema::field::{FieldError, FieldErrorKind};
use kube_api_schema::object::{given_version, meta_list, meta_mut};
use kube_api_schema::schema::SchemaRef;
use serde_json::Value;

use super::node::Node;
use super::rules::Rules;
use super::{embedded, lists, shape, values};
use crate::convert::Converter;
use crate::kinds::{Lifecycle, ScalePaths, Strategy};

/// More than this is not said of an object.
const MAX_ERRORS: usize = 1000;

/// See the module.
#[derive(Debug)]
pub(super) struct Custom {
    pub(super) schema: Arc<Node>,
    /// The schema of the version that objects are stored in.
    pub(super) stored: Arc<Node>,
    /// Names that schema.
    pub(super) reading: u64,
    /// The `openAPIV3Schema` as JSON.
    pub(super) published: Arc<str>,
    /// The same as what owners of fields see.
    pub(super) merged: SchemaRef,
    pub(super) scale: ScalePaths,
    pub(super) list_kind: String,
    pub(super) deprecation: Option<String>,
    /// Whether the definition is being deleted.
    pub(super) is_ending: bool,
    pub(super) rules: Option<Arc<dyn Rules>>,
    /// Who knows the other versions, if they differ by more than their names.
    pub(super) converter: Option<Arc<dyn Converter>>,
}

impl Strategy for Custom {
    fn merged_as(&self) -> Option<SchemaRef> {
        Some(self.merged.clone())
    }

    fn prune(&self, object: &mut Value) -> Vec<String> {
        shape::prune(&self.schema, object)
    }

    fn default(&self, object: &mut Value) {
        shape::default(&self.schema, object);
    }

    /// Of the metadata only the record of field owners changes with the status.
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
        errors.extend(self.scale_errors(object));
        errors.extend(embedded::validate(&self.schema, object));
        errors.extend(lists::validate(&self.schema, object));
        errors.truncate(MAX_ERRORS);
        // Changes are looked at where what they replace is known.
        if given_version(object).is_none() {
            self.break_rules(&mut errors, object, None);
        }
        errors
    }

    fn validate_ratcheting(&self, new: &Value, old: &Value) -> Option<Vec<FieldError>> {
        let mut errors = values::validate_change(&self.schema, new, Some(old), "");
        errors.extend(fresh(new, old, |object| self.scale_errors(object)));
        errors.extend(fresh(new, old, |object| embedded::validate(&self.schema, object)));
        let repeated = lists::validate(&self.schema, new);
        if !repeated.is_empty() && lists::validate(&self.schema, old).is_empty() {
            errors.extend(repeated);
        }
        errors.truncate(MAX_ERRORS);
        Some(errors)
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let mut errors = Vec::new();
        self.break_rules(&mut errors, new, Some(old));
        errors
    }

    fn validate_status_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let status = new.get("status").zip(self.schema.properties.get("status"));
        let check = |(status, schema)| values::validate_change(schema, status, old.get("status"), "status");
        let mut errors = status.map(check).unwrap_or_default();
        errors.extend(fresh(new, old, |object| self.scale_errors(object)));
        self.break_rules(&mut errors, new, Some(old));
        errors
    }

    fn warnings(&self, object: &Value) -> Vec<String> {
        if given_version(object).is_some() {
            return Vec::new();
        }
        const STANDARD: [&str; 3] = ["foregroundDeletion", "kubernetes", "orphan"];
        let finalizers = meta_list(object, "finalizers").into_iter();
        let unqualified = finalizers.filter(|name| !name.contains('/') && !STANDARD.contains(name));
        let advice = unqualified.map(|name| {
            let path = if name.contains('.') { " including a path (/)" } else { "" };
            format!(
                "metadata.finalizers: {name:?}: prefer a domain-qualified finalizer name{path} to avoid accidental conflicts with other finalizer writers"
            )
        });
        advice.collect()
    }

    fn lifecycle(&self) -> Lifecycle {
        Lifecycle {
            unconditional_update: false,
            strategic_merge: false,
            is_ending: self.is_ending,
            ..Lifecycle::DEFAULT
        }
    }

    fn write_stored(&self, object: &mut Value) {
        shape::prune(&self.stored, object);
    }

    fn read_stored(&self, object: &mut Value) {
        shape::prune(&self.stored, object);
        shape::default(&self.stored, object);
        if !Arc::ptr_eq(&self.schema, &self.stored) {
            shape::prune(&self.schema, object);
        }
    }

    fn reading(&self) -> u64 {
        self.reading
    }

    fn converter(&self) -> Option<Arc<dyn Converter>> {
        self.converter.clone()
    }

    fn open_api(&self) -> Option<&str> {
        Some(&self.published)
    }

    fn scale(&self) -> ScalePaths {
        self.scale.clone()
    }

    fn list_kind(&self) -> Option<&str> {
        Some(&self.list_kind)
    }

    fn deprecation(&self) -> Option<&str> {
        self.deprecation.as_deref()
    }
}

impl Custom {
    /// Rules are only asked about objects that have the right shape.
    fn break_rules(&self, errors: &mut Vec<FieldError>, new: &Value, old: Option<&Value>) {
        use FieldErrorKind::{NotSupported, Required, TooLong, TooMany, TypeInvalid};
        let Some(rules) = &self.rules else { return };
        let is_shape = |error: &FieldError| {
            matches!(error.kind, NotSupported | Required | TooLong | TooMany | TypeInvalid)
        };
        if errors.iter().any(is_shape) {
            let detail = "some validation rules were not checked because the object was invalid; correct the existing errors to complete validation";
            errors.push(FieldError::invalid("<nil>", Value::Null, detail));
        } else {
            errors.extend(rules.validate(new, old));
        }
    }

    /// What is wrong with the numbers that `scale` shows.
    fn scale_errors(&self, object: &Value) -> Vec<FieldError> {
        let places = [&self.scale.spec, &self.scale.status];
        let numbers = places.into_iter().filter_map(|pointer| Some((pointer, object.pointer(pointer)?)));
        let complaint = |(pointer, value): (&std::borrow::Cow<'static, str>, &Value)| {
            let path = pointer.replace('/', ".");
            match value.as_i64() {
                Some(number) if number < 0 => {
                    Some(FieldError::invalid(path, number, "should be a non-negative integer"))
                }
                Some(number) if number > i64::from(i32::MAX) => {
                    let detail = format!("should be less than or equal to {}", i32::MAX);
                    Some(FieldError::invalid(path, number, detail))
                }
                _ => None,
            }
        };
        if self.scale == ScalePaths::default() { Vec::new() } else { numbers.filter_map(complaint).collect() }
    }
}

/// The errors of `new` that `old` does not have.
fn fresh(new: &Value, old: &Value, validate: impl Fn(&Value) -> Vec<FieldError>) -> Vec<FieldError> {
    let mut errors = validate(new);
    if !errors.is_empty() {
        let known = validate(old);
        errors.retain(|error| !known.contains(error));
    }
    errors
}
