//! Compiles the CEL expressions of webhook configurations and admission policies when they are written, and
//! rejects invalid ones.

use async_trait::async_trait;
use kube_api_cel::{Environment, Type};
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use serde_json::Value;

use super::expression::{compile, environment};
use super::webhook::GROUP;
use super::{Admission, Operation, Review};

/// Validates the CEL expressions of `admissionregistration.k8s.io` objects. Upstream does this in validation;
/// here it is an admission plugin because the CEL variables are defined with admission.
#[derive(Debug)]
pub(super) struct Expressions;

/// A field that holds a CEL expression: its relative path, the name of its required type, and a check for
/// that type.
type CelExpressionField = (&'static str, &'static str, fn(&Type) -> bool);

const CONDITION: CelExpressionField = ("expression", "bool", Type::is_bool);
const POLICY_FIELDS: &[(&str, CelExpressionField)] = &[
    ("validations", CONDITION),
    ("validations", ("messageExpression", "string", Type::is_text)),
    ("auditAnnotations", ("valueExpression", "string", |_| true)),
    ("mutations", ("applyConfiguration.expression", "Object", |of| of.to_string() == "Object")),
    ("mutations", ("jsonPatch.expression", "list(JSONPatch)", |of| of.to_string() == "list(JSONPatch)")),
];

#[async_trait]
impl Admission for Expressions {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.kind.group == GROUP && review.subresource.is_empty() && review.operation != Operation::Delete
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        // Skip unchanged objects, so that expressions that are already stored stay accepted.
        let same = |key: &str| old.is_some_and(|old| object.is_some_and(|new| new.get(key) == old.get(key)));
        let Some(object) = object.filter(|_| !(same("spec") && same("webhooks"))) else { return Ok(()) };
        let errors = expression_errors(object);
        if errors.is_empty() {
            return Ok(());
        }
        let kind = review.kind.kind.to_string();
        let group = review.kind.group.to_string();
        Err(Error::Invalid { kind, group, name: review.name.to_owned(), errors })
    }
}

fn items<'v>(value: &'v Value, key: &str) -> impl Iterator<Item = (usize, &'v Value)> {
    value.get(key).and_then(Value::as_array).into_iter().flatten().enumerate()
}

/// Returns the errors in the CEL expressions of a webhook configuration or an admission policy.
pub(super) fn expression_errors(object: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let webhook_environment = environment(false);
    for (index, webhook) in items(object, "webhooks") {
        check_list_field(
            &webhook_environment,
            webhook,
            &format!("webhooks[{index}]"),
            "matchConditions",
            CONDITION,
            &mut errors,
        );
    }
    let Some(spec) = object.get("spec") else { return errors };
    let mut environment = environment(spec.get("paramKind").is_some_and(Value::is_object));
    if spec.get("mutations").is_some() {
        environment = environment.with_patches();
    }
    check_list_field(&environment, spec, "spec", "matchConditions", CONDITION, &mut errors);
    for (index, variable) in items(spec, "variables") {
        let expression = text(variable, "/expression");
        if let Err(error) = environment.define(text(variable, "/name"), expression) {
            let path = format!("spec.variables[{index}].expression");
            errors.push(FieldError::invalid(path, expression, format!("compilation failed: {error}")));
        }
    }
    for (list, field) in POLICY_FIELDS {
        check_list_field(&environment, spec, "spec", list, *field, &mut errors);
    }
    errors
}

/// Compiles one expression field of every element of a list, and collects the errors.
fn check_list_field(
    environment: &Environment,
    parent: &Value,
    path: &str,
    list: &str,
    (field, wanted, accepts_type): CelExpressionField,
    errors: &mut Vec<FieldError>,
) {
    let pointer = format!("/{}", field.replace('.', "/"));
    for (index, item) in items(parent, list) {
        let expression = text(item, &pointer);
        if expression.trim().is_empty() {
            continue;
        }
        if let Err(error) = compile(environment, expression, wanted, accepts_type) {
            errors.push(FieldError::invalid(format!("{path}.{list}[{index}].{field}"), expression, error));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn invalid_cel_expressions_are_reported_with_field_path() {
        let conditions = |expression: &str| json!([{"name": "a", "expression": expression}]);
        for (object, expected) in [
            (json!({"webhooks": [{"matchConditions": conditions("object.x == 1")}]}), ""),
            (
                json!({"webhooks": [{"matchConditions": conditions("request.x == 1")}]}),
                "webhooks[0].matchConditions[0].expression: Invalid value: \"request.x == 1\": compilation failed: ERROR: <input>:1:8: undefined field 'x'",
            ),
            (
                json!({"webhooks": [{"matchConditions": conditions("params.x == 1")}]}),
                "webhooks[0].matchConditions[0].expression: Invalid value: \"params.x == 1\": compilation failed: ERROR: <input>:1:1: undeclared reference to 'params'",
            ),
            (json!({"spec": {"paramKind": {}, "matchConditions": conditions("params.x == 1")}}), ""),
            (
                json!({"spec": {"variables": [{"name": "n", "expression": "1"}], "validations": [{"expression": "variables.n"}]}}),
                "spec.validations[0].expression: Invalid value: \"variables.n\": must evaluate to bool but got int",
            ),
            (
                json!({"spec": {"mutations": [{"jsonPatch": {"expression": "[JSONPatch{op: 'add'}]"}}, {"applyConfiguration": {"expression": "1"}}]}}),
                "spec.mutations[1].applyConfiguration.expression: Invalid value: \"1\": must evaluate to Object but got int",
            ),
        ] {
            let found = expression_errors(&object).first().map(ToString::to_string).unwrap_or_default();
            assert!(found.starts_with(expected) && found.is_empty() == expected.is_empty(), "{found}");
        }
    }
}
