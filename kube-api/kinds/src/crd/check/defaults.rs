//! Defaults must be values that the schema allows.

use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::schema::{children, has};
use crate::crd::node::Node;
use crate::crd::shape::{META, prune};
use crate::crd::values;

/// What is wrong with the defaults in a schema. Those of what every object has are not looked at: the object would be refused.
pub(super) fn validate(schema: &Value, path: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    for (step, below) in children(schema) {
        let name = step.strip_prefix(".properties[").and_then(|name| name.strip_suffix(']'));
        let is_value = name.is_some() || step == ".items";
        if !is_value || name.is_some_and(|name| META.contains(&name)) {
            continue;
        }
        let path = format!("{path}{step}");
        if let Some(default) = below.get("default").filter(|_| has(below, "default")) {
            errors.extend(one(below, default, &format!("{path}.default")));
        }
        errors.extend(validate(below, &path));
    }
    errors
}

fn one(schema: &Value, default: &Value, path: &str) -> Vec<FieldError> {
    let node = Node::parse(schema);
    let mut pruned = default.clone();
    if !prune(&node, &mut pruned).is_empty() {
        return vec![FieldError::invalid(path, default.clone(), "must not have unknown fields")];
    }
    values::validate(&node, default, path)
}
