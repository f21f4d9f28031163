//! Expressions of webhooks and policies must make sense when they are written.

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

/// Not a plugin of upstream, but part of how it validates these kinds; it is here because the variables of expressions are.
#[derive(Debug)]
pub(super) struct Expressions;

/// A field with an expression: where it is below its parent, the type it must have in words, and whether one is it.
type Field = (&'static str, &'static str, fn(&Type) -> bool);

const CONDITION: Field = ("expression", "bool", Type::is_bool);
const POLICY: &[(&str, Field)] = &[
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
        // What was stored before may stay as it is.
        let same = |key: &str| old.is_some_and(|old| object.is_some_and(|new| new.get(key) == old.get(key)));
        let Some(object) = object.filter(|_| !(same("spec") && same("webhooks"))) else { return Ok(()) };
        let errors = complaints(object);
        if errors.is_empty() {
            return Ok(());
        }
        let (kind, group) = (review.kind.kind.to_string(), review.kind.group.to_string());
        Err(Error::Invalid { kind, group, name: review.name.to_owned(), errors })
    }
}

fn items<'v>(value: &'v Value, key: &str) -> impl Iterator<Item = (usize, &'v Value)> {
    value.get(key).and_then(Value::as_array).into_iter().flatten().enumerate()
}

/// What is wrong with the expressions of a configuration or a policy.
fn complaints(object: &Value) -> Vec<FieldError> {
    let mut errors = Vec::new();
    let plain = environment(false);
    for (at, webhook) in items(object, "webhooks") {
        each(&plain, webhook, &format!("webhooks[{at}]"), "matchConditions", CONDITION, &mut errors);
    }
    let Some(spec) = object.get("spec") else { return errors };
    let mut environment = environment(spec.get("paramKind").is_some_and(Value::is_object));
    if spec.get("mutations").is_some() {
        environment = environment.with_patches();
    }
    each(&environment, spec, "spec", "matchConditions", CONDITION, &mut errors);
    for (at, variable) in items(spec, "variables") {
        let expression = text(variable, "/expression");
        if let Err(error) = environment.define(text(variable, "/name"), expression) {
            let path = format!("spec.variables[{at}].expression");
            errors.push(FieldError::invalid(path, expression, format!("compilation failed: {error}")));
        }
    }
    for (list, field) in POLICY {
        each(&environment, spec, "spec", list, *field, &mut errors);
    }
    errors
}

/// Compiles one field of every element of a list.
fn each(
    environment: &Environment,
    parent: &Value,
    path: &str,
    list: &str,
    (field, wanted, fits): Field,
    errors: &mut Vec<FieldError>,
) {
    let pointer = format!("/{}", field.replace('.', "/"));
    for (at, item) in items(parent, list) {
        let expression = text(item, &pointer);
        if expression.trim().is_empty() {
            continue;
        }
        if let Err(error) = compile(environment, expression, wanted, fits) {
            errors.push(FieldError::invalid(format!("{path}.{list}[{at}].{field}"), expression, error));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn expressions_that_make_no_sense_are_named() {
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
            let found = complaints(&object).first().map(ToString::to_string).unwrap_or_default();
            assert!(found.starts_with(expected) && found.is_empty() == expected.is_empty(), "{found}");
        }
    }
}
