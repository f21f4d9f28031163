//! Bounds the nesting of the values that an expression builds.
//!
//! Values are compared, converted and dropped recursively. The depth of the AST does not limit theirs, because each
//! macro or composited variable can wrap the result of the previous one.

use crate::error::CompileIssue;
use crate::program::ast::{Comprehension, Expr, ExprKind, MacroKind};
use crate::program::builtin::BuiltinFunction;
use crate::program::environment::Environment;

pub(crate) const RECURSION_LIMIT_ERROR: &str = "expression recursion limit exceeded";
const MAX_VALUE_NESTING: usize = 200;

/// Returns how many levels the result may nest deeper than the input. Fails if any subexpression exceeds the limit.
pub(crate) fn value_nesting(expr: &Expr, environment: &Environment) -> Result<usize, CompileIssue> {
    NestingEstimator { environment, locals: Vec::new() }.estimate(expr)
}

struct NestingEstimator<'e> {
    environment: &'e Environment,
    /// The nesting of the macro variables in scope.
    locals: Vec<usize>,
}

impl NestingEstimator<'_> {
    fn estimate(&mut self, expr: &Expr) -> Result<usize, CompileIssue> {
        let nesting = match &expr.kind {
            ExprKind::Constant(_) | ExprKind::Global(_) => 0,
            ExprKind::Defined(index) => {
                let definition = self.environment.definitions.get(*index);
                let program = definition.and_then(|definition| definition.program.as_ref().ok());
                program.map_or(0, |program| program.value_nesting)
            }
            ExprKind::Variable(index) => self.locals.get(*index).copied().unwrap_or_default(),
            ExprKind::Get(access) => self.deepest([&*access.target, &*access.key])?,
            ExprKind::Has(inner, _)
            | ExprKind::IfPresent(inner)
            | ExprKind::Not(inner)
            | ExprKind::Negate(inner) => self.estimate(inner)?,
            ExprKind::List(parts)
            | ExprKind::Call(BuiltinFunction::OptionalOf | BuiltinFunction::OptionalOfNonZero, parts) => {
                self.deepest(parts)? + 1
            }
            ExprKind::Map(entries) => self.deepest(entries.iter().flat_map(|(key, value)| [key, value]))? + 1,
            ExprKind::Struct(_, fields) => self.deepest(fields.iter().map(|(_, value)| value))? + 1,
            ExprKind::And(parts) | ExprKind::Or(parts) | ExprKind::Call(_, parts) => self.deepest(parts)?,
            ExprKind::Conditional(parts) => self.deepest(parts.iter())?,
            ExprKind::Binary(_, parts) => self.deepest(parts.iter())?,
            ExprKind::Comprehension(comprehension) => self.comprehension(comprehension)?,
            ExprKind::Bind(parts) => {
                let value = self.estimate(&parts[0])?;
                self.locals.push(value);
                let body = self.estimate(&parts[1])?;
                self.locals.pop();
                body
            }
        };

        if nesting > MAX_VALUE_NESTING {
            return Err(CompileIssue::new(expr.offset, RECURSION_LIMIT_ERROR));
        }
        Ok(nesting)
    }

    fn deepest<'x>(&mut self, parts: impl IntoIterator<Item = &'x Expr>) -> Result<usize, CompileIssue> {
        let mut deepest = 0;
        for part in parts {
            deepest = deepest.max(self.estimate(part)?);
        }
        Ok(deepest)
    }

    fn comprehension(&mut self, comprehension: &Comprehension) -> Result<usize, CompileIssue> {
        let Comprehension { kind, range, condition, body, has_two_variables } = comprehension;
        let range = self.estimate(range)?;

        // The variables are elements of the range, one level less deep.
        let visible = self.locals.len();
        let variables = if *has_two_variables { 2 } else { 1 };
        self.locals.resize(visible + variables, range.saturating_sub(1));
        if let Some(condition) = condition {
            self.estimate(condition)?;
        }
        let body = self.estimate(body)?;
        self.locals.truncate(visible);

        Ok(match kind {
            MacroKind::All | MacroKind::Exists | MacroKind::ExistsOne => 0,
            MacroKind::Filter | MacroKind::SortBy => range,
            MacroKind::TransformMapEntry | MacroKind::OptFlatMap => body,
            MacroKind::Map | MacroKind::TransformMap | MacroKind::OptMap => body + 1,
        })
    }
}
