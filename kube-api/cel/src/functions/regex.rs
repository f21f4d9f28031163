//! Regular expressions.

use std::sync::Arc;

use kube_api_compat::regexp::Regex;

use super::{Answer, Function};
use crate::cost;
use crate::error::Failure;
use crate::evaluate::Run;
use crate::value::Value;

/// Pays for running a pattern as upstream does, and for building its automaton if the program does not keep one.
fn regex(run: &mut Run<'_, '_>, text: &str, pattern: &Value<'_>) -> Result<Option<Arc<Regex>>, Failure> {
    let regex = match pattern {
        Value::Pattern(regex) => Arc::clone(regex),
        Value::Text(pattern) => {
            run.pay(10 * pattern.len())?;
            let regex = Regex::new(pattern).map_err(|error| Failure::Error(error.to_string()))?;
            run.pay(10 * regex.size())?;
            Arc::new(regex)
        }
        _ => return Ok(None),
    };
    let steps = cost::regex(text.len() as u64, regex.as_str().len() as u64);
    run.pay(usize::try_from(steps).unwrap_or(usize::MAX).saturating_mul(10))?;
    Ok(Some(regex))
}

/// What is asked about matches of a pattern in a text.
pub(super) fn call<'d>(
    function: Function,
    run: &mut Run<'d, '_>,
    text: &str,
    rest: &[Value<'d>],
) -> Answer<'d> {
    let (pattern, most) = match (function, rest) {
        (Function::Matches | Function::MatchesOf | Function::Find | Function::FindAll, [pattern]) => {
            (pattern, usize::MAX)
        }
        (Function::FindAll, [pattern, Value::Int(most)]) => {
            (pattern, usize::try_from(*most).unwrap_or(usize::MAX))
        }
        _ => return Ok(None),
    };
    let Some(regex) = regex(run, text, pattern)? else { return Ok(None) };
    Ok(Some(match function {
        Function::Find => Value::text(regex.find_all(text, 1).concat()),
        Function::FindAll => {
            let found = regex.find_all(text, most);
            run.pay(10 * found.len())?;
            Value::list(found.into_iter().map(Value::text).collect())
        }
        _ => Value::Bool(regex.is_match(text)),
    }))
}
