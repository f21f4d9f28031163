//! The CEL environment, which declares variables, and the programs that are compiled in it.

use std::sync::Arc;

use crate::error::{CompileError, CompileIssue};
use crate::program::ast::Expr;
use crate::type_system::types::Type;

/// A CEL environment: the variables that expressions may use, with their types and definitions.
///
/// ```
/// use kube_api_cel::{Environment, MAX_COST, Scope, Type, Value};
///
/// let mut environment = Environment::new().with("replicas", Type::dynamic());
/// environment.define("quorum", "replicas / 2 + 1")?;
/// assert!(environment.compile("undeclared > 1").is_err());
///
/// let program = environment.compile("replicas - variables.quorum")?;
/// let mut scope = Scope::new(&environment, vec![Value::Int(5)]);
/// let mut budget = MAX_COST;
/// assert!(matches!(scope.evaluate(&program, &mut budget)?, Value::Int(2)));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, Default)]
pub struct Environment {
    pub(crate) variables: Vec<(Arc<str>, Type)>,
    pub(crate) definitions: Vec<CompositedVariable>,
    pub(crate) patches_enabled: bool,
    pub(crate) bindings_enabled: bool,
    pub(crate) strictness: Strictness,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Strictness {
    /// Accepts more than upstream. A type that is not known at once stays `dyn`.
    Lenient,
    /// Gives upstream's verdict on a new expression.
    #[default]
    Strict,
}

/// A composited variable: a named expression that other expressions reference as `variables.NAME`.
#[derive(Debug, Clone)]
pub(crate) struct CompositedVariable {
    pub(crate) name: Arc<str>,
    pub(crate) ty: Type,
    /// The compiled expression, or its compile error.
    pub(crate) program: Result<Program, Arc<CompileError>>,
}

/// A compiled CEL expression.
#[derive(Debug, Clone)]
pub struct Program {
    pub(crate) expr: Expr,
    /// The names of the variables that the expression references.
    pub(crate) used_variables: Vec<Arc<str>>,
    /// The indices of the composited variables that the expression references, directly or transitively, in
    /// ascending order.
    pub(crate) dependencies: Vec<usize>,
    /// The AST depth of the expression, plus that of its deepest dependency.
    pub(crate) depth: usize,
    /// The number of levels that the result may nest deeper than the input.
    pub(crate) value_nesting: usize,
    pub(crate) result_type: Type,
    pub(crate) cost: u64,
}

impl Environment {
    /// Creates an environment without variables. It refuses what an API server refuses in a new expression: lists and
    /// maps of mixed types, format strings that do not fit their arguments, constants that fail to convert, and
    /// overloads and macros that the server lacks there.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares a variable.
    #[must_use]
    pub fn with(mut self, name: &str, ty: Type) -> Self {
        self.variables.push((name.into(), ty));
        self
    }

    /// Enables object construction in expressions: `Object{…}`, `Object.spec{…}` and `JSONPatch{…}`.
    #[must_use]
    pub fn with_patches(self) -> Self {
        Self { patches_enabled: true, ..self }
    }

    /// Accepts more than an API server accepts in a new expression. Use it for stored expressions, which have to keep
    /// working under rules that came after them.
    ///
    /// ```
    /// use kube_api_cel::Environment;
    ///
    /// let expression = "'%d'.format(['one']) != ''";
    /// assert!(Environment::new().compile(expression).is_err());
    /// assert!(Environment::new().lenient().compile(expression).is_ok());
    /// ```
    #[must_use]
    pub fn lenient(self) -> Self {
        Self { strictness: Strictness::Lenient, ..self }
    }

    /// Makes `cel.bind` available in an environment that is not [lenient](Self::lenient).
    #[must_use]
    pub fn with_bindings(self) -> Self {
        Self { bindings_enabled: true, ..self }
    }

    /// Takes over another environment's composited variables, to type-check expressions that use them. Do not evaluate
    /// in the result, since their programs refer to the other environment's variables.
    #[must_use]
    pub fn with_definitions_of(self, other: &Self) -> Self {
        Self { definitions: other.definitions.clone(), ..self }
    }

    pub(crate) fn is_strict(&self) -> bool {
        self.strictness == Strictness::Strict
    }

    /// Finds the composited variable that an expression names at the offset `at`. The last of that name wins.
    pub(crate) fn definition_index(&self, at: usize, name: &str) -> Result<usize, CompileIssue> {
        let found = self.definitions.iter().rposition(|definition| *definition.name == *name);
        found.ok_or_else(|| CompileIssue::new(at, format!("undefined field '{name}'")))
    }
}

impl Program {
    /// The result type; [dynamic](Type::dynamic) if the expression was not type-checked.
    #[must_use]
    pub fn result(&self) -> &Type {
        &self.result_type
    }

    /// The estimated worst-case cost, as upstream computes it.
    #[doc(alias = "estimated_cost")]
    #[must_use]
    pub fn estimated_max_cost(&self) -> u64 {
        self.cost
    }

    /// Whether the expression references `variable`.
    #[must_use]
    pub fn used_variables(&self, variable: &str) -> bool {
        self.used_variables.iter().any(|name| **name == *variable)
    }
}
