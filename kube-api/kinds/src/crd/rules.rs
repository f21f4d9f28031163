//! A CRD's CEL validation rules (`x-kubernetes-validations`); see [`crate::rules`].

use serde_json::Value;

use crate::rules::{self, CelValidationRules, RuleOrigin};

/// Compiles the CEL rules of a stored `openAPIV3Schema`. Returns `None` if there are none.
pub(crate) fn compile_stored(schema: &Value) -> Option<CelValidationRules> {
    // Errors were reported to the client that wrote the CRD.
    let (compiled, _errors) = rules::compile(schema, "", RuleOrigin::Stored);
    compiled
}
