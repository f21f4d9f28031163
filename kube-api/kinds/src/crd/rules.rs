//! A CRD's CEL validation rules (`x-kubernetes-validations`); see [`crate::rules`].

use std::fmt::Debug;
use std::sync::Arc;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use crate::rules::{self, RuleOrigin};

/// The compiled CEL validation rules of one schema.
pub(crate) trait CelValidator: Send + Sync + Debug {
    /// Returns an error for each rule that `new` violates. `old` is the previous object, for transition rules.
    /// A violation on an unchanged value is only passed to `warn`.
    fn validate(&self, new: &Value, old: Option<&Value>, warn: &dyn Fn(String)) -> Vec<FieldError>;
}

impl CelValidator for rules::CelValidationRules {
    fn validate(&self, new: &Value, old: Option<&Value>, warn: &dyn Fn(String)) -> Vec<FieldError> {
        Self::validate(self, new, old, warn)
    }
}

/// Compiles the CEL rules of a stored `openAPIV3Schema`. Returns `None` if there are none.
pub(crate) fn compile_stored(schema: &Value) -> Option<Arc<dyn CelValidator>> {
    // Errors were reported to the client that wrote the CRD.
    let (compiled, _errors) = rules::compile(schema, "", RuleOrigin::Stored);
    Some(Arc::new(compiled?))
}
