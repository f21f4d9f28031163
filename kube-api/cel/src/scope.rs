//! Values for the variables of an environment.

use std::sync::Arc;

use crate::MAX_COST;
use crate::authorizer::{Question, Ruling, Rulings};
use crate::environment::{Environment, Program};
use crate::error::Failure;
use crate::evaluate::Run;
use crate::value::Value;

/// The variable bindings for evaluation. The environment's defined variables are evaluated lazily and cached for later
/// expressions.
#[doc(alias = "Activation")]
#[derive(Debug)]
pub struct Scope<'d> {
    pub(crate) environment: &'d Environment,
    pub(crate) values: Vec<Value<'d>>,
    pub(crate) defined: Vec<Option<Result<Value<'d>, Failure>>>,
    rulings: Option<&'d Rulings>,
}

impl<'d> Scope<'d> {
    /// Binds the environment's variables to `values`, in declaration order.
    #[must_use]
    pub fn new(environment: &'d Environment, values: Vec<Value<'d>>) -> Self {
        let defined = vec![None; environment.definitions.len()];
        Self { environment, values, defined, rulings: None }
    }

    /// Provides the decisions for the expressions' authorizer checks.
    #[must_use]
    pub fn with_rulings(self, rulings: &'d Rulings) -> Self {
        Self { rulings: Some(rulings), ..self }
    }

    pub(crate) fn ruling(&self, question: &Question) -> Option<Arc<Ruling>> {
        self.rulings?.get(question).cloned()
    }

    /// Evaluates a program. Its cost, at most [`MAX_COST`], is deducted from `budget`; a budget of 0 afterwards means
    /// that the budget was exhausted.
    ///
    /// # Errors
    /// See [`Failure`].
    pub fn evaluate(&mut self, program: &Program, budget: &mut u64) -> Result<Value<'d>, Failure> {
        let allowed = (*budget).min(MAX_COST);
        let mut left = allowed;
        let outcome = Run::new(self, &mut left).value(&program.expr);
        *budget -= allowed - left;
        outcome
    }
}
