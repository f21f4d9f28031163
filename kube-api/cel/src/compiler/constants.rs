//! Finds the constants that make an expression invalid, such as `duration('soon')`.

use kube_api_values::regexp::Regex;

use crate::error::CompileIssue;
use crate::interpreter::evaluate::evaluate_constant;
use crate::program::ast::{Expr, ExprKind};
use crate::program::builtin::BuiltinFunction as Function;
use crate::values::value::Value;

const CONVERSIONS: [Function; 10] = [
    Function::ToBool,
    Function::ToBytes,
    Function::ToDouble,
    Function::ToDuration,
    Function::ToInt,
    Function::ToText,
    Function::ToTimestamp,
    Function::ToUint,
    Function::TypeOf,
    Function::Dyn,
];

/// Returns the issues of literals that upstream's checker refuses.
pub(crate) fn invalid_literals(expr: &Expr) -> Vec<CompileIssue> {
    let mut issues = Vec::new();
    if let Some(issue) = invalid_literal(expr) {
        issues.push(issue);
    }
    for operand in expr.operands() {
        issues.extend(invalid_literals(operand));
    }
    issues
}

fn invalid_literal(call: &Expr) -> Option<CompileIssue> {
    let ExprKind::Call(function, args) = &call.kind else { return None };
    // Upstream takes the first argument in parentheses for the pattern, even in `matches(text, pattern)`.
    let arg = args.get(if *function == Function::Matches { 1 } else { 0 })?;
    let is_invalid = match (function, &arg.kind) {
        (Function::ToDuration | Function::ToTimestamp, ExprKind::Constant(_)) => {
            evaluate_constant(call).is_err()
        }
        (Function::Matches | Function::MatchesOf, ExprKind::Constant(Value::Text(text))) => {
            Regex::new(text).is_err()
        }
        _ => false,
    };
    if !is_invalid {
        return None;
    }
    let name = function.name();
    Some(CompileIssue::new(arg.offset, format!("invalid {name} argument")))
}

/// Evaluates the conversions of constants and compiles the constant patterns, as upstream does when it instantiates a
/// program. Returns whether the whole expression is a constant.
pub(crate) fn instantiate(expr: &Expr) -> Result<bool, CompileIssue> {
    let operands = expr.operands();
    let constants = operands.iter().map(|operand| instantiate(operand)).collect::<Result<Vec<_>, _>>()?;
    let are_constants = !constants.contains(&false);

    match (&expr.kind, operands.as_slice(), constants.as_slice()) {
        (ExprKind::Constant(value), ..) => Ok(!matches!(value, Value::Format(_))),
        (ExprKind::List(_) | ExprKind::Map(_) | ExprKind::IfPresent(_), ..) => Ok(are_constants),
        (ExprKind::Call(function, _), ..) if are_constants && CONVERSIONS.contains(function) => {
            evaluate(expr).map(|_| true)
        }
        (ExprKind::Call(function, _), [_, pattern, ..], [_, true, ..]) if function.takes_pattern() => {
            let Value::Text(text) = evaluate(pattern)? else { return Ok(false) };
            Regex::new(&text)
                .map(|_| false)
                .map_err(|error| CompileIssue::new(pattern.offset, error.to_string()))
        }
        (ExprKind::Get(_), [_, key], [_, true]) => match evaluate(key)? {
            Value::Text(_) | Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::Bool(_) => Ok(false),
            other => {
                Err(CompileIssue::new(key.offset, format!("invalid qualifier type: {}", other.type_name())))
            }
        },
        _ => Ok(false),
    }
}

fn evaluate(expr: &Expr) -> Result<Value<'static>, CompileIssue> {
    evaluate_constant(expr).map_err(|error| CompileIssue::new(expr.offset, error.to_string()))
}
