//! CEL's regular expression functions.

use std::sync::Arc;

use kube_api_values::regexp::Regex;

use super::{BuiltinFunction, FunctionCallResult};
use crate::error::Failure;
use crate::interpreter::evaluate::{ELEMENT_BYTES, Evaluator};
use crate::program::cost_model;
use crate::values::value::Value;

/// Returns the compiled pattern. Charges for matching as upstream does, and for compiling unless the program
/// holds the pattern precompiled.
fn compile_and_charge(
    evaluator: &mut Evaluator<'_, '_>,
    text: &str,
    pattern: &Value<'_>,
) -> Result<Option<Arc<Regex>>, Failure> {
    let regex = match pattern {
        Value::Pattern(regex) => Arc::clone(regex),
        Value::Text(pattern) => {
            // The compiled size is known only afterwards, so the pattern's length is charged in advance.
            evaluator.charge_units(pattern.len())?;
            let regex = Regex::new(pattern).map_err(|error| Failure::Error(error.to_string()))?;
            evaluator.charge_units(regex.size())?;
            Arc::new(regex)
        }
        _ => return Ok(None),
    };

    let cost = cost_model::regex(text.len() as u64, regex.as_str().len() as u64);
    evaluator.charge_units(usize::try_from(cost).unwrap_or(usize::MAX))?;
    Ok(Some(regex))
}

/// Calls `matches`, `find` or `findAll` on a string.
pub(super) fn call<'d>(
    function: BuiltinFunction,
    evaluator: &mut Evaluator<'d, '_>,
    text: &str,
    rest: &[Value<'d>],
) -> FunctionCallResult<'d> {
    let (pattern, limit) = match (function, rest) {
        (
            BuiltinFunction::Matches
            | BuiltinFunction::MatchesOf
            | BuiltinFunction::Find
            | BuiltinFunction::FindAll,
            [pattern],
        ) => (pattern, usize::MAX),
        (BuiltinFunction::FindAll, [pattern, Value::Int(limit)]) => {
            (pattern, usize::try_from(*limit).unwrap_or(usize::MAX))
        }
        _ => return Ok(None),
    };
    let Some(regex) = compile_and_charge(evaluator, text, pattern)? else { return Ok(None) };
    Ok(Some(match function {
        BuiltinFunction::Find => Value::text(regex.find_all(text, 1).concat()),
        BuiltinFunction::FindAll => {
            let found = regex.find_all(text, limit);
            evaluator.charge_alloc(ELEMENT_BYTES * found.len())?;
            Value::list(found.into_iter().map(Value::text).collect())
        }
        _ => Value::Bool(regex.is_match(text)),
    }))
}
