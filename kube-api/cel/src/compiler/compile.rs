//! Compiles expressions into programs: parses them, checks them and estimates their cost.

use std::sync::Arc;

use crate::compiler::check::check;
use crate::compiler::parser::{EmptySums, parse};
use crate::compiler::{constants, cost};
use crate::error::CompileError;
use crate::program::ast::{Expr, MAX_DEPTH};
use crate::program::environment::{CompositedVariable, Environment, Program, Strictness};
use crate::type_system::types::Type;

impl Environment {
    /// Parses an expression without type checking.
    ///
    /// # Errors
    /// Fails on a syntax error or an undeclared reference.
    pub fn parse(&self, text: &str) -> Result<Program, CompileError> {
        self.parse_with(text, EmptySums::new())
    }

    fn parse_with(&self, text: &str, empty_sums: EmptySums) -> Result<Program, CompileError> {
        let parsed = parse(text, self, empty_sums).map_err(|issue| CompileError::new(text, vec![issue]))?;
        let uses = parsed.variables.iter().filter_map(|index| self.variables.get(*index));
        let uses = uses.map(|(name, _)| Arc::clone(name)).collect();
        let (dependencies, max_depth) = self.transitive_dependencies(&parsed.definitions);
        Ok(Program {
            expr: parsed.expr,
            used_variables: uses,
            dependencies,
            depth: parsed.depth + max_depth,
            value_nesting: parsed.value_nesting,
            // Without a type check, the result can be anything and the cost has no bound.
            result_type: Type::dynamic(),
            cost: u64::MAX,
        })
    }

    /// Returns the indices of the composited variables in `used` and of their transitive dependencies, and
    /// the greatest AST depth among them.
    fn transitive_dependencies(&self, used: &[usize]) -> (Vec<usize>, usize) {
        let mut dependencies = used.to_vec();
        let mut max_depth = 0;
        for definition in used.iter().filter_map(|index| self.definitions.get(*index)) {
            // A variable that did not compile evaluates to its error, and so depends on nothing.
            let Ok(program) = &definition.program else { continue };
            dependencies.extend(&program.dependencies);
            max_depth = max_depth.max(program.depth.min(MAX_DEPTH));
        }
        dependencies.sort_unstable();
        dependencies.dedup();
        (dependencies, max_depth)
    }

    /// Parses an expression, type-checks it as far as types are known, and estimates its cost.
    ///
    /// # Errors
    /// Returns the syntax error or all type errors, each with its source position.
    pub fn compile(&self, text: &str) -> Result<Program, CompileError> {
        let program = self.parse(text)?;
        let expr = &program.expr;

        // The strict check runs in a lenient environment too, since its types give the result of an empty `sum`.
        let strict = check(expr, self, Strictness::Strict);
        let mut empty_sums = EmptySums::new();
        if let Ok(typed) = &strict {
            typed.collect_empty_sums(&mut empty_sums);
        }

        let typed = match self.strictness {
            Strictness::Strict => strict,
            Strictness::Lenient => match check(expr, self, Strictness::Lenient) {
                // Nothing that passes the strict checks may fail the lenient ones.
                Err(_) if strict.is_ok() => strict,
                lenient => lenient,
            },
        };
        let typed = typed.map_err(|issues| CompileError::new(text, issues))?;
        if self.is_strict() {
            check_constants(expr, text)?;
        }

        let cost = cost::estimate(&typed, self);
        let result_type = typed.ty;

        // The parser adds each empty sum as an argument of its call.
        let program = if empty_sums.is_empty() { program } else { self.parse_with(text, empty_sums)? };
        Ok(Program { result_type, cost, ..program })
    }

    /// Compiles an expression that later expressions can reference as `variables.NAME` (variable
    /// composition). A variable that fails to compile can still be referenced, but fails to evaluate.
    ///
    /// # Errors
    /// Fails if the expression does not compile.
    pub fn define(&mut self, name: &str, text: &str) -> Result<(), Arc<CompileError>> {
        let program = self.compile(text).map_err(Arc::new);
        let (ty, result) = match &program {
            Ok(program) => (program.result_type.clone(), Ok(())),
            Err(error) => (Type::dynamic(), Err(Arc::clone(error))),
        };
        self.definitions.push(CompositedVariable { name: name.into(), ty, program });
        result
    }
}

fn check_constants(expr: &Expr, text: &str) -> Result<(), CompileError> {
    let issues = constants::invalid_literals(expr);
    if !issues.is_empty() {
        return Err(CompileError::new(text, issues));
    }
    constants::instantiate(expr).map_err(|issue| CompileError::of_instantiation(text, issue))
}
