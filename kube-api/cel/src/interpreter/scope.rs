//! Binds an environment's variables to values for evaluation.

use std::sync::Arc;

use crate::error::Failure;
use crate::program::environment::Environment;
use crate::scalars::authorizer::{AuthorizerCheck, AuthorizerDecision, AuthorizerDecisions};
use crate::values::value::Value;

/// The variable bindings for evaluation. The environment's defined variables are evaluated lazily and cached for later
/// expressions.
#[doc(alias = "Activation")]
#[derive(Debug)]
pub struct Scope<'d> {
    pub(crate) environment: &'d Environment,
    pub(crate) values: Vec<Value<'d>>,
    pub(crate) composited_values: Vec<Option<Result<Value<'d>, Failure>>>,
    decisions: Option<&'d AuthorizerDecisions>,
}

impl<'d> Scope<'d> {
    /// Binds the environment's variables to `values`, in declaration order.
    #[must_use]
    pub fn new(environment: &'d Environment, values: Vec<Value<'d>>) -> Self {
        let defined = vec![None; environment.definitions.len()];
        Self { environment, values, composited_values: defined, decisions: None }
    }

    /// Provides the decisions for the expressions' authorizer checks.
    #[must_use]
    pub fn with_decisions(self, decisions: &'d AuthorizerDecisions) -> Self {
        Self { decisions: Some(decisions), ..self }
    }

    pub(crate) fn authorization_decision(
        &self,
        question: &AuthorizerCheck,
    ) -> Option<Arc<AuthorizerDecision>> {
        self.decisions?.get(question).cloned()
    }
}
