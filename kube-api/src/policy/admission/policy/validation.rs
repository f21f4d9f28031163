//! Compiles and evaluates the validations of a ValidatingAdmissionPolicy, as pure functions of the CEL inputs.

use kube_api_cel::{Environment, Value as Cel};
use kube_api_schema::object::{list, text};
use serde_json::Value;

use super::super::expression::{
    CelEvalInterrupt, CelEvaluator, CompiledExpression, ExpressionError, compile,
};
use super::{PolicyRules, VALIDATING};
use crate::catalog::view::StaticGroupResource;

/// The maximum lengths of a `messageExpression` result and of an audit annotation value, in bytes.
const MAX_MESSAGE_BYTES: usize = 5 * 1024;
const MAX_ANNOTATION_BYTES: usize = 10 * 1024;

/// A policy's compiled `validations` and `auditAnnotations`.
#[derive(Debug)]
pub(super) struct CompiledPolicyValidations {
    rules: Vec<ValidationRule>,
    annotations: Vec<AuditAnnotation>,
}

#[derive(Debug)]
struct ValidationRule {
    expression: CompiledExpression,
    message: String,
    message_expression: Option<CompiledExpression>,
    reason: Option<String>,
}

#[derive(Debug)]
struct AuditAnnotation {
    key: String,
    value_expression: CompiledExpression,
}

/// A validation that evaluated to false or could not be evaluated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ValidationFailure {
    /// The index of the validation in the policy, or `None` for an error that belongs to no single validation.
    pub(super) index: Option<usize>,
    pub(super) message: String,
    /// The `Status` reason, if the validation sets one.
    pub(super) reason: Option<String>,
    pub(super) cause: FailureCause,
}

/// The way in which a validation failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureCause {
    /// The expression was evaluated, and is not true.
    Violation,
    CompileError,
    OutOfBudget,
    EvaluationError,
}

impl ValidationFailure {
    /// Creates the failure for an expression that could not be evaluated.
    pub(super) fn from_error(index: Option<usize>, error: &ExpressionError) -> Self {
        let cause = match error {
            ExpressionError::Compile(_) => FailureCause::CompileError,
            ExpressionError::OutOfBudget => FailureCause::OutOfBudget,
            ExpressionError::Evaluation { .. }
            | ExpressionError::AnnotationType { .. }
            | ExpressionError::Aggregate(_) => FailureCause::EvaluationError,
        };
        Self { index, message: error.to_string(), reason: None, cause }
    }
}

impl FailureCause {
    /// Returns the value of the `error_type` metric label.
    pub(super) fn metric_label(self) -> &'static str {
        match self {
            Self::Violation => "no_error",
            Self::CompileError => "compile_error",
            Self::OutOfBudget => "out_of_budget",
            Self::EvaluationError => "invalid_error",
        }
    }
}

impl PolicyRules for CompiledPolicyValidations {
    const RESOURCES: &'static [StaticGroupResource] = VALIDATING;
    const HAS_PATCH_TYPES: bool = false;

    fn compile(spec: &Value, environment: &Environment) -> Self {
        let rules = list(spec, "/validations").iter().map(|rule| ValidationRule::new(rule, environment));
        let annotations = list(spec, "/auditAnnotations").iter().map(|annotation| AuditAnnotation {
            key: text(annotation, "/key").to_owned(),
            value_expression: compile(environment, text(annotation, "/valueExpression")),
        });
        Self { rules: rules.collect(), annotations: annotations.collect() }
    }
}

impl CompiledPolicyValidations {
    /// Evaluates the validations, and returns those that are false or fail to evaluate.
    pub(super) fn failures(
        &self,
        evaluator: &mut CelEvaluator<'_>,
    ) -> Result<Vec<ValidationFailure>, CelEvalInterrupt> {
        let mut failures = Vec::new();
        for (index, rule) in self.rules.iter().enumerate() {
            match evaluator.evaluate(&rule.expression)? {
                Ok(Cel::Bool(true)) => {}
                Ok(_) => {
                    let message = rule.message(evaluator)?;
                    let reason = rule.reason.clone();
                    failures.push(ValidationFailure {
                        index: Some(index),
                        message,
                        reason,
                        cause: FailureCause::Violation,
                    });
                }
                Err(error) => failures.push(ValidationFailure::from_error(Some(index), &error)),
            }
        }
        Ok(failures)
    }

    /// Evaluates the audit annotations to keys and values. If `ignores_failures` is set, an expression that fails
    /// to evaluate is skipped.
    pub(super) fn annotations(
        &self,
        evaluator: &mut CelEvaluator<'_>,
        ignores_failures: bool,
    ) -> Result<Result<Vec<(String, String)>, ExpressionError>, CelEvalInterrupt> {
        let mut values = Vec::new();
        for AuditAnnotation { key, value_expression } in &self.annotations {
            match evaluator.evaluate(value_expression)? {
                Ok(Cel::Null) => {}
                Ok(Cel::Text(value)) => {
                    let value = value.trim();
                    if !value.is_empty() {
                        let end = value.floor_char_boundary(MAX_ANNOTATION_BYTES);
                        values.push((key.clone(), value[..end].to_owned()));
                    }
                }
                Ok(other) => {
                    return Ok(Err(ExpressionError::AnnotationType {
                        expression: value_expression.source.clone(),
                        type_name: other.type_name().to_string(),
                    }));
                }
                Err(_) if ignores_failures => {}
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(values))
    }
}

impl ValidationRule {
    fn new(rule: &Value, environment: &Environment) -> Self {
        let message_expression = match text(rule, "/messageExpression") {
            "" => None,
            source => Some(compile(environment, source)),
        };
        let reason = match text(rule, "/reason") {
            "" => None,
            reason => Some(reason.to_owned()),
        };
        Self {
            expression: compile(environment, text(rule, "/expression")),
            message: text(rule, "/message").trim().to_owned(),
            message_expression,
            reason,
        }
    }

    /// Returns the message for a failed validation: from `messageExpression`, else from `message`, else a default.
    fn message(&self, evaluator: &mut CelEvaluator<'_>) -> Result<String, CelEvalInterrupt> {
        if let Some(expression) = &self.message_expression {
            match evaluator.evaluate(expression) {
                Ok(Ok(Cel::Text(message))) => {
                    let message = message.trim();
                    if !message.is_empty() && message.len() <= MAX_MESSAGE_BYTES && !message.contains('\n') {
                        return Ok(message.to_owned());
                    }
                }
                // The validation itself is false. An interrupt would turn that into an error, which a
                // `failurePolicy` of `Ignore` would let pass.
                Err(CelEvalInterrupt::OutOfBudget) => {
                    return Ok(format!("failed messageExpression: {}", ExpressionError::OutOfBudget));
                }
                Err(interrupt) => return Err(interrupt),
                Ok(_) => {}
            }
        }

        if !self.message.is_empty() {
            return Ok(self.message.clone());
        }
        Ok(format!("failed expression: {}", self.expression.source.trim()))
    }
}
