//! A CRD's CEL validation rules (`x-kubernetes-validations`); see [`crate::rules`].

use std::fmt::Debug;
use std::sync::Arc;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use crate::rules;

/// The compiled CEL validation rules of one schema.
pub(super) trait CelValidator: Send + Sync + Debug {
    /// Returns an error for each rule that `new` violates. `old` is the previous object, for transition rules.
    fn validate(&self, new: &Value, old: Option<&Value>) -> Vec<FieldError>;
}

impl CelValidator for rules::CelValidationRules {
    fn validate(&self, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
        Self::validate(self, new, old)
    }
}

/// Compiles the CEL rules of the `openAPIV3Schema` at the field path `path`. Returns the rules, or `None` if
/// there are none, and their compile errors.
pub(super) fn compile(schema: &Value, path: &str) -> (Option<Arc<dyn CelValidator>>, Vec<FieldError>) {
    let (rules, errors) = rules::compile(schema, path);
    (rules.map(|rules| Arc::new(rules) as Arc<dyn CelValidator>), errors)
}
