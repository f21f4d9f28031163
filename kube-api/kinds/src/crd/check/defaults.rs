//! Validates the defaults in a CRD schema against that schema.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::schema::{SchemaStep, has_keyword, subschemas};
use crate::crd::pruning::{META_FIELDS, prune};
use crate::crd::structural_schema::StructuralSchema;
use crate::crd::values;

/// Validates the defaults in a schema. Defaults under `apiVersion`, `kind` and `metadata` are skipped: an
/// invalid value there makes the object itself invalid.
pub(super) fn validate(schema: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (step, child) in subschemas(schema) {
        let is_validated = match step {
            SchemaStep::Property(name) => !META_FIELDS.contains(&name),
            SchemaStep::Keyword(keyword) => keyword == "items",
            SchemaStep::Alternative { .. } => false,
        };
        if !is_validated {
            continue;
        }

        let path = format!("{path}{step}");
        if has_keyword(child, "default") {
            errors.extend(validate_default(child, &child["default"], &format!("{path}.default")));
        }
        errors.extend(validate(child, &path));
    }
    errors
}

fn validate_default(schema: &Value, default: &Value, path: &str) -> Vec<FieldError> {
    let node = StructuralSchema::parse(schema);
    let unknown_fields = prune(&node, &mut default.clone());
    if !unknown_fields.is_empty() {
        return vec![FieldError::invalid(path, default.clone(), "must not have unknown fields")];
    }
    values::validate(&node, default, path)
}
