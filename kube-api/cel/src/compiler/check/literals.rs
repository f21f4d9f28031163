//! The strict checks of literals: a list or map has one type, and a format string fits its arguments.

use super::TypedExpr;
use super::unify::is_identical;
use crate::error::CompileIssue;
use crate::interpreter::format::{self, Clause, FormatPiece};
use crate::program::ast::{Expr, ExprKind as Node};
use crate::type_system::types::{CelTypeKind as Kind, Type};
use crate::values::value::Value;

/// The types that the parts of a list or map literal may have.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Elements {
    Homogeneous,
    /// Anywhere inside a call of `format`, whose arguments are a list of any types.
    Mixed,
}

pub(super) fn validate(typed: &TypedExpr<'_>) -> Vec<CompileIssue> {
    let mut issues = Vec::new();
    visit(typed, Elements::Homogeneous, &mut issues);
    issues
}

fn visit(typed: &TypedExpr<'_>, elements: Elements, issues: &mut Vec<CompileIssue>) {
    let operands = typed.operands.as_slice();
    match (&typed.expr.kind, operands) {
        (Node::List(_), _) if elements == Elements::Homogeneous => {
            if let Some(issue) = mismatches(operands.iter()).next() {
                issues.push(issue);
            }
        }
        (Node::Map(_), _) if elements == Elements::Homogeneous => {
            // A map's operands alternate between keys and values.
            issues.extend(mismatches(operands.iter().step_by(2)));
            issues.extend(mismatches(operands.iter().skip(1).step_by(2)));
        }
        (_, [text, args]) if typed.expr.is_format_call() => {
            if let Node::Constant(Value::Text(text)) = &text.expr.kind
                && matches!(args.expr.kind, Node::List(_))
                && let Err(issue) = check_format(typed.expr, text, &args.operands)
            {
                issues.push(issue);
            }
        }
        _ => {}
    }

    let elements = if typed.expr.is_format_call() { Elements::Mixed } else { elements };
    for operand in operands {
        visit(operand, elements, issues);
    }
}

/// Returns an issue for each part whose type is not that of the first. Even `dyn` differs from `int`.
fn mismatches<'t, 'e: 't>(
    mut parts: impl Iterator<Item = &'t TypedExpr<'e>>,
) -> impl Iterator<Item = CompileIssue> {
    let first = parts.next().map_or_else(Type::dynamic, |first| first.ty.clone());
    let expected = first.clone();
    parts
        .filter(move |part| !is_identical(&first, &part.ty))
        .map(move |part| CompileIssue::type_mismatch(part.expr.offset, &expected, &part.ty))
}

fn check_format(call: &Expr, text: &str, args: &[TypedExpr<'_>]) -> Result<(), CompileIssue> {
    let mut used = 0;
    for piece in format::pieces(text, args) {
        let piece = piece.map_err(|error| CompileIssue::new(call.offset, error.to_string()))?;
        let FormatPiece::Clause(clause, arg) = piece else { continue };
        if let Some(wrong) = unformattable(clause, arg) {
            return Err(CompileIssue::new(
                wrong.expr.offset,
                clause.wrong_type_message(wrong.ty.runtime_name()),
            ));
        }
        used += 1;
    }

    if used == args.len() {
        return Ok(());
    }
    let message =
        format!("too many arguments supplied to string.format (expected {used}, got {})", args.len());
    Err(CompileIssue::new(call.offset, message))
}

/// Returns the argument, or the part of a literal argument, whose type the clause does not take.
fn unformattable<'t, 'e>(clause: Clause, arg: &'t TypedExpr<'e>) -> Option<&'t TypedExpr<'e>> {
    // An optional element is formatted only if it has a value, but upstream looks at the optional.
    let arg = match (&arg.expr.kind, arg.operands.first()) {
        (Node::IfPresent(_), Some(optional)) => optional,
        _ => arg,
    };
    let fits = match (clause.verb, &arg.ty.kind) {
        (_, Kind::Dyn) => true,
        ('s', _) if matches!(arg.expr.kind, Node::List(_) | Node::Map(_)) => {
            return arg.operands.iter().find_map(|part| unformattable(clause, part));
        }
        ('s', kind) => !matches!(
            kind,
            Kind::Any | Kind::Optional(_) | Kind::ObjectType(_) | Kind::Struct(_) | Kind::Opaque(_)
        ),
        ('d' | 'b' | 'o' | 'x' | 'X', Kind::Int | Kind::Uint)
        | ('f' | 'e', Kind::Double | Kind::Text)
        | ('b', Kind::Bool)
        | ('x' | 'X', Kind::Text | Kind::Bytes) => true,
        _ => false,
    };
    if fits { None } else { Some(arg) }
}
