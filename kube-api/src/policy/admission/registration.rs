//! Compiles the CEL expressions of webhook configurations and admission policies when they are written, and
//! rejects invalid ones.

use async_trait::async_trait;
use kube_api_cel::{Environment, Type};
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, text};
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
    /// Whether an expression that is already stored may have any result type.
    allows_any_stored_result: bool,
}

const fn field(list: &'static str, path: &'static str, results: &'static [&'static str]) -> ExpressionField {
    ExpressionField { list, path, results, allows_any_stored_result: false }
}

const MATCH_CONDITION: ExpressionField = field("matchConditions", "expression", &["bool"]);
/// A variable may have any type, so its result is not checked.
const VARIABLE: ExpressionField = field("variables", "expression", &[]);
const MESSAGE: ExpressionField = field("validations", "messageExpression", &["string"]);
const POLICY_FIELDS: [ExpressionField; 4] = [
    field("validations", "expression", &["bool"]),
    ExpressionField {
        allows_any_stored_result: true,
        ..field("auditAnnotations", "valueExpression", &["string", "null_type"])
    },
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
        let Some(object) = object else { return Ok(()) };

        // Skip unchanged objects, so that expressions that are already stored stay accepted.
        if let Some(old) = old
            && object.get("spec") == old.get("spec")
            && object.get("webhooks") == old.get("webhooks")
        {
            return Ok(());
        }

        let errors = expression_errors(object, old.unwrap_or_default());
        if errors.is_empty() { Ok(()) } else { Err(review.invalid_fields(errors)) }
    }
}

/// Returns the errors in the CEL expressions of a webhook configuration or an admission policy.
///
/// An expression that also occurs in `stored` need only compile in the lenient environment that evaluates it, so that
/// an object that an earlier release accepted can still be updated.
pub(super) fn expression_errors(object: &Value, stored: &Value) -> Vec<FieldError> {
    let mut checker = ExpressionChecker { stored, errors: Vec::new() };
    for (index, webhook) in list(object, "/webhooks").iter().enumerate() {
        // A webhook has neither parameters nor mutations.
        let environments = Environments::new(&Value::Null);
        checker.check_field(&environments, webhook, &format!("webhooks[{index}]"), &MATCH_CONDITION);
    }

    if let Some(spec) = object.get("spec") {
        checker.check_policy(spec);
    }
    checker.errors
}

/// The strict environment for new expressions, and the lenient one for stored expressions.
struct Environments {
    new: Environment,
    stored: Environment,
}

impl Environments {
    fn new(spec: &Value) -> Self {
        let mut stored = environment(spec["paramKind"].is_object());
        if spec.get("mutations").is_some() {
            stored = stored.with_patches();
        }
        Self { new: with_authorizer(typed_environment(spec)), stored }
    }
}

/// Builds an environment in which `request` and `namespaceObject` have their real types. It has no `authorizer`.
fn typed_environment(spec: &Value) -> Environment {
    let environment = request_environment(Type::admission_request(), Type::admission_namespace());
    if spec["paramKind"].is_object() { environment.with("params", Type::dynamic()) } else { environment }
}

/// Collects the errors in the expressions of one object.
struct ExpressionChecker<'s> {
    /// The stored version of the object, or `null`.
    stored: &'s Value,
    errors: Vec<FieldError>,
}

impl ExpressionChecker<'_> {
    fn check_policy(&mut self, spec: &Value) {
        // Match conditions are checked before the variables are defined, so that they cannot use them.
        let mut environments = Environments::new(spec);
        self.check_field(&environments, spec, "spec", &MATCH_CONDITION);

        for (index, variable) in list(spec, "/variables").iter().enumerate() {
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

        // A new `messageExpression` can use the variables, but not the authorizer.
        let for_messages = Environments {
            new: typed_environment(spec).with_definitions_of(&environments.new),
            stored: environments.stored.clone(),
        };
        self.check_field(&for_messages, spec, "spec", &MESSAGE);

        if spec.get("mutations").is_some() {
            environments.new = environments.new.with_patches();
        }
        for field in &POLICY_FIELDS {
            self.check_field(&environments, spec, "spec", field);
        }
    }

    /// Checks one field of each item of a list in `parent`, which is at `path`.
    fn check_field(
        &mut self,
        environments: &Environments,
        parent: &Value,
        path: &str,
        field: &ExpressionField,
    ) {
        for (index, expression) in field.expressions(parent).into_iter().enumerate() {
            if expression.trim().is_empty() {
                continue;
            }
            let Some(detail) = field.validation_message(&environments.new, expression) else { continue };
            if self.is_stored(field, expression) && field.accepts_stored(&environments.stored, expression) {
                continue;
            }

            let path = format!("{path}.{}[{index}].{}", field.list, field.path);
            self.errors.push(FieldError::invalid(path, expression, detail));
        }
    }

    /// Whether the stored object has the same expression in this field, at any index.
    fn is_stored(&self, field: &ExpressionField, expression: &str) -> bool {
        let webhooks = list(self.stored, "/webhooks");
        webhooks.iter().any(|webhook| field.expressions(webhook).contains(&expression))
            || field.expressions(&self.stored["spec"]).contains(&expression)
    }
}

impl ExpressionField {
    /// Returns the expression of each item of the list, which is empty if the item has none.
    fn expressions<'v>(&self, parent: &'v Value) -> Vec<&'v str> {
        let Some(items) = parent[self.list].as_array() else { return Vec::new() };
        let pointer = format!("/{}", self.path.replace('.', "/"));
        items.iter().map(|item| text(item, &pointer)).collect()
    }

    /// Returns the message for a new expression that does not compile or has the wrong type.
    fn validation_message(&self, environment: &Environment, expression: &str) -> Option<String> {
        let program = match environment.compile(expression) {
            Ok(program) => program,
            Err(error) => return Some(error.detail()),
        };

        let result = format!("{:#}", program.result());
        match self.results {
            results if results.contains(&result.as_str()) => None,
            [only] => Some(format!("must evaluate to {only} but got {result}")),
            results => Some(format!("must evaluate to one of [{}] but got {result}", results.join(" "))),
        }
    }

    /// Whether an expression passes the lenient check for stored expressions.
    fn accepts_stored(&self, environment: &Environment, expression: &str) -> bool {
        let Ok(program) = environment.compile(expression) else { return false };

        let result = program.result();
        self.allows_any_stored_result
            || result.is_dynamic()
            || self.results.contains(&result.to_string().as_str())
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
