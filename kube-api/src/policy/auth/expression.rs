//! CEL expressions in authentication and authorization configuration files.

use kube_api_cel::{Environment, MAX_COST, Program, Scope, Type, Value as Cel};
use kube_api_schema::field::FieldError;

/// A compiled CEL expression with its source text.
#[derive(Debug)]
pub(super) struct AuthConfigExpression {
    pub(super) text: String,
    pub(super) program: Program,
}

impl AuthConfigExpression {
    /// Compiles `text`, and reports errors at the field `path`.
    pub(super) fn new(environment: &Environment, path: &str, text: &str) -> Result<Self, FieldError> {
        let program = environment.compile(text);
        let program = program
            .map_err(|error| FieldError::invalid(path, text, format!("compilation failed: {error}")))?;
        Ok(Self { text: text.to_owned(), program })
    }

    /// Compiles an expression that must evaluate to a bool.
    pub(super) fn condition(environment: &Environment, path: &str, text: &str) -> Result<Self, FieldError> {
        let condition = Self::new(environment, path, text)?;
        let result_type = condition.program.result();
        if result_type.is_dynamic() || Type::is_bool(result_type) {
            return Ok(condition);
        }
        Err(FieldError::invalid(path, text, format!("must evaluate to bool but got {result_type}")))
    }

    pub(super) fn evaluate<'d>(&self, scope: &mut Scope<'d>) -> Result<Cel<'d>, String> {
        let value = scope.evaluate(&self.program, &mut MAX_COST.clone());
        value.map_err(|failure| format!("expression '{}' resulted in error: {failure}", self.text))
    }

    pub(super) fn evaluate_bool(&self, scope: &mut Scope<'_>) -> Result<bool, String> {
        match self.evaluate(scope)? {
            Cel::Bool(holds) => Ok(holds),
            other => Err(format!("expression '{}' gave a {} and no bool", self.text, other.type_name())),
        }
    }
}
