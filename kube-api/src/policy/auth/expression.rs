//! CEL expressions in authentication and authorization configuration files.

use kube_api_cel::{Environment, Failure, MAX_COST, Program, Scope, Type, Value as Cel};
use kube_api_schema::field::FieldError;

/// A compiled CEL expression with its source text.
#[derive(Debug)]
pub(super) struct AuthConfigExpression {
    pub(super) text: String,
    pub(super) program: Program,
}

/// An error from evaluating an [`AuthConfigExpression`].
#[derive(Debug, thiserror::Error)]
pub(super) enum ExpressionError {
    #[error("expression '{expression}' resulted in error: {failure}")]
    Failed { expression: String, failure: Failure },
    #[error("expression '{expression}' gave a {type_name} and no bool")]
    NotBool { expression: String, type_name: &'static str },
}

impl AuthConfigExpression {
    /// Compiles `text`, and reports errors at the field `path`.
    pub(super) fn new(environment: &Environment, path: &str, text: &str) -> Result<Self, FieldError> {
        let program = environment
            .compile(text)
            .map_err(|error| FieldError::invalid(path, text, format!("compilation failed: {error}")))?;
        Ok(Self { text: text.to_owned(), program })
    }

    /// Compiles an expression that must evaluate to a bool.
    pub(super) fn condition(environment: &Environment, path: &str, text: &str) -> Result<Self, FieldError> {
        let condition = Self::new(environment, path, text)?;

        // A dynamic result, such as a claim's value, is checked by `evaluate_bool`.
        let result_type = condition.program.result();
        if result_type.is_dynamic() || Type::is_bool(result_type) {
            return Ok(condition);
        }
        Err(FieldError::invalid(path, text, format!("must evaluate to bool but got {result_type}")))
    }

    pub(super) fn evaluate<'d>(&self, scope: &mut Scope<'d>) -> Result<Cel<'d>, ExpressionError> {
        let mut budget = MAX_COST;
        scope
            .evaluate(&self.program, &mut budget)
            .map_err(|failure| ExpressionError::Failed { expression: self.text.clone(), failure })
    }

    pub(super) fn evaluate_bool(&self, scope: &mut Scope<'_>) -> Result<bool, ExpressionError> {
        match self.evaluate(scope)? {
            Cel::Bool(holds) => Ok(holds),
            other => {
                Err(ExpressionError::NotBool { expression: self.text.clone(), type_name: other.type_name() })
            }
        }
    }
}
