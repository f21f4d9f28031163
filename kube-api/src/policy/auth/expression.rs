//! Expressions in files of an administrator's.

use kube_api_cel::{Environment, MAX_COST, Program, Scope, Type, Value as Cel};
use kube_api_schema::field::FieldError;

/// An expression with its text.
#[derive(Debug)]
pub(super) struct Expression {
    pub(super) text: String,
    pub(super) program: Program,
}

impl Expression {
    /// Compiles a text that stands at `path`.
    pub(super) fn new(environment: &Environment, path: &str, text: &str) -> Result<Self, FieldError> {
        let program = environment.compile(text);
        let program = program
            .map_err(|error| FieldError::invalid(path, text, format!("compilation failed: {error}")))?;
        Ok(Self { text: text.to_owned(), program })
    }

    /// The same for one that has to say whether something holds.
    pub(super) fn condition(environment: &Environment, path: &str, text: &str) -> Result<Self, FieldError> {
        let condition = Self::new(environment, path, text)?;
        let found = condition.program.result();
        if found.is_dynamic() || Type::is_bool(found) {
            return Ok(condition);
        }
        Err(FieldError::invalid(path, text, format!("must evaluate to bool but got {found}")))
    }

    pub(super) fn value<'d>(&self, scope: &mut Scope<'d>) -> Result<Cel<'d>, String> {
        let value = scope.evaluate(&self.program, &mut MAX_COST.clone());
        value.map_err(|failure| format!("expression '{}' resulted in error: {failure}", self.text))
    }

    pub(super) fn holds(&self, scope: &mut Scope<'_>) -> Result<bool, String> {
        match self.value(scope)? {
            Cel::Bool(holds) => Ok(holds),
            other => Err(format!("expression '{}' gave a {} and no bool", self.text, other.type_name())),
        }
    }
}
