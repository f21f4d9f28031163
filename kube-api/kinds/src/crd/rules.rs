//! Rules in the Common Expression Language (`x-kubernetes-validations`), see [`crate::rules`].

use std::fmt::Debug;
use std::sync::Arc;

use kube_api_schema::field::FieldError;
use serde_json::Value;

use crate::rules;

/// The compiled rules of one schema.
pub(super) trait Rules: Send + Sync + Debug {
    /// Which rules an object breaks. `old` is what it replaces, for rules about changes.
    fn validate(&self, new: &Value, old: Option<&Value>) -> Vec<FieldError>;
}

impl Rules for rules::Rules {
    fn validate(&self, new: &Value, old: Option<&Value>) -> Vec<FieldError> {
        Self::validate(self, new, old)
    }
}

/// Compiles the rules of an `openAPIV3Schema`, and says what is wrong with them, where `path` is that of the schema. `None`: it has none.
pub(super) fn compile(schema: &Value, path: &str) -> (Option<Arc<dyn Rules>>, Vec<FieldError>) {
    let (rules, errors) = rules::compile(schema, path);
    (rules.map(|rules| Arc::new(rules) as Arc<dyn Rules>), errors)
}
