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
/// program.
pub(crate) fn instantiate(expr: &Expr) -> Result<(), CompileIssue> {
    check_constants(expr)?;
    Ok(())
}

/// Checks the constants in an expression, innermost first. Returns whether the expression is itself a constant.
fn check_constants(expr: &Expr) -> Result<bool, CompileIssue> {
    let mut has_only_constants = true;
    // The second operand is the pattern of a call, or the key of an index operation.
    let mut constant_second = None;
    for (position, operand) in expr.operands().into_iter().enumerate() {
        let is_constant = check_constants(operand)?;
        has_only_constants &= is_constant;
        if is_constant && position == 1 {
            constant_second = Some(operand);
        }
    }

    match &expr.kind {
        // A named format is written as a call, which only this parser turns into a constant.
        ExprKind::Constant(Value::Format(_)) => Ok(false),
        ExprKind::Constant(_) => Ok(true),
        ExprKind::List(_) | ExprKind::Map(_) | ExprKind::IfPresent(_) => Ok(has_only_constants),
        ExprKind::Call(function, _) if has_only_constants && CONVERSIONS.contains(function) => {
            evaluate(expr)?;
            Ok(true)
        }
        ExprKind::Call(function, _) if function.takes_pattern() => {
            if let Some(pattern) = constant_second {
                check_pattern(pattern)?;
            }
            Ok(false)
        }
        ExprKind::Get(_) => {
            if let Some(key) = constant_second {
                check_key(key)?;
            }
            Ok(false)
        }
        _ => Ok(false),
    }
}

fn check_pattern(pattern: &Expr) -> Result<(), CompileIssue> {
    if let Value::Text(text) = evaluate(pattern)? {
        Regex::new(&text).map_err(|error| CompileIssue::new(pattern.offset, error.to_string()))?;
    }
    Ok(())
}

fn check_key(key: &Expr) -> Result<(), CompileIssue> {
    match evaluate(key)? {
        Value::Text(_) | Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::Bool(_) => Ok(()),
        other => Err(CompileIssue::new(key.offset, format!("invalid qualifier type: {}", other.type_name()))),
    }
}

fn evaluate(expr: &Expr) -> Result<Value<'static>, CompileIssue> {
    evaluate_constant(expr).map_err(|error| CompileIssue::new(expr.offset, error.to_string()))
}
