//! Compiles and evaluates the validations of a ValidatingAdmissionPolicy, as pure functions of the CEL inputs.

use kube_api_cel::{Environment, Value as Cel};
use kube_api_schema::object::text;
use serde_json::Value;

use super::super::expression::{
    CelEvalInterrupt, CelEvaluator, CompiledExpression, ExpressionError, compile,
};

/// The maximum lengths of a `messageExpression` result and of an audit annotation value, in bytes.
const MAX_MESSAGE_BYTES: usize = 5 * 1024;
const MAX_ANNOTATION_BYTES: usize = 10 * 1024;

/// A policy's compiled `validations` and `auditAnnotations`.
#[derive(Debug)]
pub(in crate::policy::admission) struct CompiledPolicyValidations {
    rules: Vec<ValidationRule>,
    /// The key, source expression and compiled program of each audit annotation.
    annotations: Vec<(String, String, CompiledExpression)>,
}

#[derive(Debug)]
struct ValidationRule {
    expression: String,
    program: CompiledExpression,
    message: String,
    message_program: Option<(String, CompiledExpression)>,
    reason: String,
}

/// A validation that evaluated to false or could not be evaluated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ValidationFailure {
    /// The index of the validation in the policy.
    pub(super) index: usize,
    pub(super) message: String,
    /// The `Status` reason. Empty means `Invalid`.
    pub(super) reason: String,
    /// The `error_type` metric label, if the validation could not be evaluated.
    pub(super) error_type: Option<&'static str>,
}

impl ValidationFailure {
    /// Creates the failure for an expression that could not be evaluated.
    pub(super) fn from_error(index: usize, error: &ExpressionError) -> Self {
        let error_type = match error {
            ExpressionError::Compile(_) => "compile_error",
            ExpressionError::OutOfBudget => "out_of_budget",
            ExpressionError::Invalid(_) => "invalid_error",
        };
        Self { index, message: error.to_string(), reason: String::new(), error_type: Some(error_type) }
    }
}

fn list<'v>(spec: &'v Value, key: &str) -> impl Iterator<Item = &'v Value> {
    spec.get(key).and_then(Value::as_array).into_iter().flatten()
}

impl CompiledPolicyValidations {
    pub(super) fn new(spec: &Value, environment: &Environment) -> Self {
        let rule = |rule: &Value| {
            let expression = text(rule, "/expression").to_owned();
            let message = text(rule, "/messageExpression");
            ValidationRule {
                program: compile(environment, &expression),
                expression,
                message: text(rule, "/message").trim().to_owned(),
                message_program: (!message.is_empty())
                    .then(|| (message.to_owned(), compile(environment, message))),
                reason: text(rule, "/reason").to_owned(),
            }
        };
        let annotation = |annotation: &Value| {
            let expression = text(annotation, "/valueExpression").to_owned();
            let program = compile(environment, &expression);
            (text(annotation, "/key").to_owned(), expression, program)
        };
        Self {
            rules: list(spec, "validations").map(rule).collect(),
            annotations: list(spec, "auditAnnotations").map(annotation).collect(),
        }
    }

    /// Evaluates the validations, and returns those that are false or fail to evaluate.
    pub(super) fn failures(
        &self,
        evaluation: &mut CelEvaluator<'_>,
    ) -> Result<Vec<ValidationFailure>, CelEvalInterrupt> {
        let mut failures = Vec::new();
        for (position, rule) in self.rules.iter().enumerate() {
            failures.push(match evaluation.evaluate(&rule.expression, &rule.program)? {
                Ok(Cel::Bool(true)) => continue,
                Ok(_) => {
                    let message = rule.message(evaluation)?;
                    let reason = rule.reason.clone();
                    ValidationFailure { index: position, message, reason, error_type: None }
                }
                Err(error) => ValidationFailure::from_error(position, &error),
            });
        }
        Ok(failures)
    }

    /// Evaluates the audit annotations to keys and values. If `strict` is set, an expression that fails to
    /// evaluate is an error.
    pub(super) fn annotations(
        &self,
        evaluation: &mut CelEvaluator<'_>,
        strict: bool,
    ) -> Result<Result<Vec<(String, String)>, ExpressionError>, CelEvalInterrupt> {
        let mut values = Vec::new();
        for (key, expression, program) in &self.annotations {
            match evaluation.evaluate(expression, program)? {
                Ok(Cel::Null) => {}
                Ok(Cel::Text(value)) if value.trim().is_empty() => {}
                Ok(Cel::Text(value)) => {
                    let value = value.trim().to_owned();
                    let end = value.floor_char_boundary(MAX_ANNOTATION_BYTES);
                    values.push((key.clone(), value[..end].to_owned()));
                }
                Ok(other) => {
                    let rule = "Return type must be either string or null.";
                    let kind = other.type_name();
                    return Ok(Err(ExpressionError::Invalid(format!(
                        "valueExpression '{expression}' resulted in unsupported return type: {kind}. {rule}"
                    ))));
                }
                Err(error) if strict => return Ok(Err(error)),
                Err(_) => {}
            }
        }
        Ok(Ok(values))
    }
}

impl ValidationRule {
    /// Returns the message for a failed validation: from `messageExpression`, else from `message`, else a default.
    fn message(&self, evaluation: &mut CelEvaluator<'_>) -> Result<String, CelEvalInterrupt> {
        if let Some((text, program)) = &self.message_program {
            match evaluation.evaluate(text, program) {
                Ok(Ok(Cel::Text(message))) => {
                    let message = message.trim();
                    if !message.is_empty() && message.len() <= MAX_MESSAGE_BYTES && !message.contains('\n') {
                        return Ok(message.to_owned());
                    }
                }
                Err(CelEvalInterrupt::OutOfBudget) => {
                    return Ok(format!("failed messageExpression: {}", ExpressionError::OutOfBudget));
                }
                Err(stop) => return Err(stop),
                Ok(_) => {}
            }
        }
        if !self.message.is_empty() {
            return Ok(self.message.clone());
        }
        Ok(format!("failed expression: {}", self.expression.trim()))
    }
}
