//! What expressions may speak of.

use std::sync::Arc;

use crate::ast::Expr;
use crate::check::check;
use crate::error::{CompileError, Fault};
use crate::parser::{MAX_DEPTH, parse};
use crate::types::Type;

/// A CEL environment: the variables that expressions may use, with their types and definitions.
#[derive(Debug, Clone, Default)]
pub struct Environment {
    pub(crate) variables: Vec<(Arc<str>, Type)>,
    pub(crate) definitions: Vec<Definition>,
    pub(crate) patches: bool,
}

/// An expression with a name, which others use as `variables.NAME`.
#[derive(Debug, Clone)]
pub(crate) struct Definition {
    pub(crate) name: Arc<str>,
    pub(crate) of: Type,
    /// The expression, or why there is none.
    pub(crate) program: Result<Program, Arc<CompileError>>,
}

/// A compiled CEL expression.
#[derive(Debug, Clone)]
pub struct Program {
    pub(crate) expr: Expr,
    /// Names of the variables that occur.
    uses: Vec<Arc<str>>,
    /// Places of the definitions that occur, also in one another, in ascending order.
    pub(crate) needs: Vec<usize>,
    /// How deep it is together with what it needs.
    pub(crate) depth: usize,
    of: Type,
    cost: u64,
}

impl Environment {
    /// Creates an environment without variables.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares a variable.
    #[must_use]
    pub fn with(mut self, name: &str, of: Type) -> Self {
        self.variables.push((name.into(), of));
        self
    }

    /// Enables object construction in expressions: `Object{…}`, `Object.spec{…}` and `JSONPatch{…}`.
    #[must_use]
    pub fn with_patches(self) -> Self {
        Self { patches: true, ..self }
    }

    /// Parses an expression without type checking.
    ///
    /// # Errors
    /// On a syntax error or an undeclared reference.
    pub fn parse(&self, text: &str) -> Result<Program, CompileError> {
        let parsed = parse(text, self).map_err(|fault| CompileError::new(text, vec![fault]))?;
        let uses = parsed.variables.iter().filter_map(|place| self.variables.get(*place));
        let uses = uses.map(|(name, _)| Arc::clone(name)).collect();
        let (needs, deepest) = self.needs(&parsed.definitions);
        Ok(Program {
            expr: parsed.expr,
            uses,
            needs,
            depth: parsed.depth + deepest,
            of: Type::dynamic(),
            cost: u64::MAX,
        })
    }

    /// Everything that these definitions need, with them, and how deep the deepest is.
    fn needs(&self, used: &[usize]) -> (Vec<usize>, usize) {
        let (mut needs, mut deepest) = (used.to_vec(), 0);
        for program in used.iter().filter_map(|place| self.definitions.get(*place)?.program.as_ref().ok()) {
            needs.extend(&program.needs);
            deepest = deepest.max(program.depth.min(MAX_DEPTH));
        }
        needs.sort_unstable();
        needs.dedup();
        (needs, deepest)
    }

    /// Parses an expression, type-checks it as far as types are known, and estimates its cost.
    ///
    /// # Errors
    /// All errors, each with its position.
    pub fn compile(&self, text: &str) -> Result<Program, CompileError> {
        let mut program = self.parse(text)?;
        let (of, cost) = check(&program.expr, self).map_err(|faults| CompileError::new(text, faults))?;
        (program.of, program.cost) = (of, cost);
        Ok(program)
    }

    /// Compiles an expression that later ones can use as `variables.NAME` (variable composition). One that fails to
    /// compile can still be referenced, but has no value.
    ///
    /// # Errors
    /// The compile error.
    pub fn define(&mut self, name: &str, text: &str) -> Result<(), Arc<CompileError>> {
        let program = self.compile(text).map_err(Arc::new);
        let of = program.as_ref().map_or_else(|_| Type::dynamic(), |program| program.of.clone());
        let outcome = program.as_ref().map(|_| ()).map_err(Arc::clone);
        self.definitions.push(Definition { name: name.into(), of, program });
        outcome
    }

    pub(crate) fn definition(&self, name: &str) -> Result<usize, String> {
        let found = self.definitions.iter().rposition(|definition| *definition.name == *name);
        found.ok_or_else(|| format!("undefined field '{name}'"))
    }
}

impl Program {
    /// The result type; [dynamic](Type::dynamic) if the expression was not type-checked.
    #[must_use]
    pub fn result(&self) -> &Type {
        &self.of
    }

    /// The estimated worst-case cost, as upstream computes it.
    #[doc(alias = "estimated_cost")]
    #[must_use]
    pub fn most_cost(&self) -> u64 {
        self.cost
    }

    /// Whether a variable occurs in it.
    #[must_use]
    pub fn uses(&self, variable: &str) -> bool {
        self.uses.iter().any(|name| **name == *variable)
    }
}

impl Fault {
    pub(crate) fn new(at: usize, message: impl Into<String>) -> Self {
        Self { at, message: message.into() }
    }
}
