//! Compiles the CEL expressions of webhook configurations and admission policies when they are written, and
//! rejects invalid ones.

use async_trait::async_trait;
use kube_api_cel::{Environment, Type};
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::text;
use serde_json::Value;

use super::expression::{environment, request_environment, with_authorizer};
use super::webhook::GROUP;
use super::{Admission, Operation, Review};

/// Validates the CEL expressions of `admissionregistration.k8s.io` objects. Upstream does this in validation;
/// here it is an admission plugin because the CEL variables are defined with admission.
#[derive(Debug)]
pub(super) struct Expressions;

/// A field of a list's items that holds a CEL expression.
struct ExpressionField {
    list: &'static str,
    path: &'static str,
    /// The types that the result may have.
    results: &'static [&'static str],
}

const fn field(list: &'static str, path: &'static str, results: &'static [&'static str]) -> ExpressionField {
    ExpressionField { list, path, results }
}

const MATCH_CONDITION: ExpressionField = field("matchConditions", "expression", &["bool"]);
const VARIABLE: ExpressionField = field("variables", "expression", &[]);
const MESSAGE: ExpressionField = field("validations", "messageExpression", &["string"]);
const POLICY_FIELDS: [ExpressionField; 4] = [
    field("validations", "expression", &["bool"]),
    field("auditAnnotations", "valueExpression", &["string", "null_type"]),
    field("mutations", "applyConfiguration.expression", &["Object"]),
    field("mutations", "jsonPatch.expression", &["list(JSONPatch)"]),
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
        let errors = expression_errors(object, old.unwrap_or(&Value::Null));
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

/// Returns the errors in the CEL expressions of a webhook configuration or an admission policy. An expression that
/// `stored` has too needs only what earlier releases required.
pub(super) fn expression_errors(object: &Value, stored: &Value) -> Vec<FieldError> {
    let mut check = ExpressionCheck { stored, errors: Vec::new() };
    for (index, webhook) in items(object, "webhooks") {
        check.items(
            &Environments::new(&Value::Null),
            webhook,
            &format!("webhooks[{index}]"),
            &MATCH_CONDITION,
        );
    }

    if let Some(spec) = object.get("spec") {
        check.policy(spec);
    }
    check.errors
}

/// The environments of a new expression and of a stored one.
#[derive(Clone)]
struct Environments {
    new: Environment,
    stored: Environment,
}

impl Environments {
    fn new(spec: &Value) -> Self {
        let Self { new, stored } = Self::without_authorizer(spec);
        Self { new: with_authorizer(new), stored }
    }

    /// Only a new expression lacks the authorizer.
    fn without_authorizer(spec: &Value) -> Self {
        let has_params = spec["paramKind"].is_object();
        let new = request_environment(Type::admission_request(), Type::admission_namespace());
        let new = if has_params { new.with("params", Type::dynamic()) } else { new };

        let stored = environment(has_params);
        Self { new, stored: if spec.get("mutations").is_some() { stored.with_patches() } else { stored } }
    }
}

struct ExpressionCheck<'s> {
    stored: &'s Value,
    errors: Vec<FieldError>,
}

impl ExpressionCheck<'_> {
    fn policy(&mut self, spec: &Value) {
        let mut environments = Environments::new(spec);
        self.items(&environments, spec, "spec", &MATCH_CONDITION);

        for (index, variable) in items(spec, VARIABLE.list) {
            let name = text(variable, "/name");
            let expression = text(variable, "/expression");
            let new = environments.new.define(name, expression);
            let stored = environments.stored.define(name, expression);

            if let Err(error) = new
                && !(stored.is_ok() && self.is_stored(&VARIABLE, expression))
            {
                let path = format!("spec.variables[{index}].expression");
                self.errors.push(FieldError::invalid(path, expression, error.detail()));
            }
        }

        let for_messages = Environments::without_authorizer(spec).new.with_definitions_of(&environments.new);
        self.items(&Environments { new: for_messages, ..environments.clone() }, spec, "spec", &MESSAGE);

        if spec.get("mutations").is_some() {
            environments.new = environments.new.with_patches();
        }
        POLICY_FIELDS.iter().for_each(|field| self.items(&environments, spec, "spec", field));
    }

    /// Checks one field of each item of a list in `parent`, which is at `path`.
    fn items(&mut self, environments: &Environments, parent: &Value, path: &str, field: &ExpressionField) {
        for (index, expression) in field.expressions(parent).filter(|(_, text)| !text.trim().is_empty()) {
            let Err(detail) = field.check(&environments.new, expression) else { continue };
            if !(self.is_stored(field, expression) && field.accepts_stored(&environments.stored, expression))
            {
                let path = format!("{path}.{}[{index}].{}", field.list, field.path);
                self.errors.push(FieldError::invalid(path, expression, detail));
            }
        }
    }

    fn is_stored(&self, field: &ExpressionField, expression: &str) -> bool {
        let parents =
            items(self.stored, "webhooks").map(|(_, webhook)| webhook).chain(self.stored.get("spec"));
        parents.flat_map(|parent| field.expressions(parent)).any(|(_, stored)| stored == expression)
    }
}

impl ExpressionField {
    fn expressions<'v>(&self, parent: &'v Value) -> impl Iterator<Item = (usize, &'v str)> {
        let pointer = format!("/{}", self.path.replace('.', "/"));
        items(parent, self.list).map(move |(index, item)| (index, text(item, &pointer)))
    }

    fn check(&self, environment: &Environment, expression: &str) -> Result<(), String> {
        let program = environment.compile(expression).map_err(|error| error.detail())?;
        let result = format!("{:#}", program.result());
        match self.results {
            results if results.contains(&result.as_str()) => Ok(()),
            [only] => Err(format!("must evaluate to {only} but got {result}")),
            results => Err(format!("must evaluate to one of [{}] but got {result}", results.join(" "))),
        }
    }

    /// An audit annotation could have any type.
    fn accepts_stored(&self, environment: &Environment, expression: &str) -> bool {
        let fits = |result: &Type| result.is_dynamic() || self.results.contains(&result.to_string().as_str());
        environment.compile(expression).is_ok_and(|program| self.results.len() > 1 || fits(program.result()))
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
            let found =
                expression_errors(&object, &Value::Null).first().map(ToString::to_string).unwrap_or_default();
            assert!(found.starts_with(expected) && found.is_empty() == expected.is_empty(), "{found}");
        }
    }

    #[test]
    fn stored_policy_expression_stays_valid_beside_strictly_checked_new_one() {
        let policy = |expressions: &[&str]| json!({"spec": {"validations": Vec::from_iter(expressions.iter().map(|text| json!({"expression": text})))}});

        for lenient in ["object.enabled", "cel.bind(a, 1, a == 1)", "namespaceObject.metadata.uid != ''"] {
            let stored = policy(&[lenient]);
            assert_eq!(expression_errors(&stored, &Value::Null).len(), 1, "{lenient}");
            assert_eq!(expression_errors(&policy(&["true", lenient]), &stored), [], "{lenient}");
            assert_eq!(expression_errors(&policy(&["object.other", lenient]), &stored).len(), 1, "{lenient}");
        }
    }
}
