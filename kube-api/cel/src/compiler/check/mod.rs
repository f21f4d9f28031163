//! Type checking of CEL expressions.
//!
//! `infer` gives each node a type by the `signatures` of functions and the rules of `unify`. With strict checks,
//! `literals` then inspects lists, maps and format strings.

mod comprehension;
mod infer;
mod literals;
pub(crate) mod signatures;
mod unify;

use crate::compiler::parser::EmptySums;
use crate::error::CompileIssue;
use crate::program::ast::{Expr, ExprKind};
use crate::program::builtin::BuiltinFunction;
use crate::program::environment::{Environment, Strictness};
use crate::type_system::types::{CelTypeKind, Type};
use crate::values::value::Value;
use signatures::Signature;

/// An expression with the types of all its nodes.
pub(crate) struct TypedExpr<'e> {
    pub(crate) expr: &'e Expr,
    pub(crate) ty: Type,
    /// The signatures that a call or an index operation may have at run time.
    pub(crate) overloads: Vec<&'static Signature>,
    /// The subexpressions in source order, except a field's name.
    pub(crate) operands: Vec<Self>,
}

impl TypedExpr<'_> {
    /// Adds the result that each call of `sum` has on an empty list, by the call's offset, unless it is the `int` 0.
    pub(crate) fn collect_empty_sums(&self, sums: &mut EmptySums) {
        if matches!(self.expr.kind, ExprKind::Call(BuiltinFunction::Sum, _)) {
            let zero = match self.ty.kind {
                CelTypeKind::Uint => Some(Value::Uint(0)),
                CelTypeKind::Double => Some(Value::Double(0.0)),
                CelTypeKind::Duration => Some(Value::Duration(0)),
                _ => None,
            };
            if let Some(zero) = zero {
                sums.insert(self.expr.offset, zero);
            }
        }
        for operand in &self.operands {
            operand.collect_empty_sums(sums);
        }
    }
}

/// Returns the typed expression, or all of its type errors.
pub(crate) fn check<'e>(
    expr: &'e Expr,
    environment: &Environment,
    strictness: Strictness,
) -> Result<TypedExpr<'e>, Vec<CompileIssue>> {
    let typed = infer::infer(expr, environment, strictness)?;
    let issues = if strictness == Strictness::Strict { literals::validate(&typed) } else { Vec::new() };
    if issues.is_empty() { Ok(typed) } else { Err(issues) }
}
