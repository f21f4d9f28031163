//! Parses label selectors in the string form used by the `scale` subresource.

use kube::core::{Expression, Selector};
use std::collections::BTreeSet;

/// Parses a selector such as `app=web,tier in (a,b),!old`.
pub(super) fn parse(text: &str) -> Result<Selector, String> {
    let mut depth = 0;
    let parts = text.split(|c: char| {
        depth += i32::from(c == '(') - i32::from(c == ')');
        c == ',' && depth == 0
    });
    parts.map(str::trim).filter(|part| !part.is_empty()).map(parse_expression).collect()
}

fn parse_expression(text: &str) -> Result<Expression, String> {
    let tokens: Vec<&str> = text.splitn(3, ' ').collect();
    if let [key, operator @ ("in" | "notin"), values] = tokens.as_slice() {
        let inner = values.trim().strip_prefix('(').and_then(|values| values.strip_suffix(')'));
        let inner = inner.ok_or_else(|| format!("found {values:?}, expected: '('"))?;
        let values: BTreeSet<String> = inner.split(',').map(|value| value.trim().to_owned()).collect();
        let key = (*key).to_owned();
        return Ok(if *operator == "in" {
            Expression::In(key, values)
        } else {
            Expression::NotIn(key, values)
        });
    }
    let pair = |operator| {
        text.split_once(operator)
            .map(|(key, value): (&str, &str)| (key.trim().to_owned(), value.trim().to_owned()))
    };
    if let Some(key) = text.strip_prefix('!') {
        return Ok(Expression::DoesNotExist(key.trim().to_owned()));
    }
    if let Some((key, value)) = pair("!=") {
        return Ok(Expression::NotEqual(key, value));
    }
    if let Some((key, value)) = pair("==").or_else(|| pair("=")) {
        return Ok(Expression::Equal(key, value));
    }
    if text.contains(' ') {
        Err(format!("unable to parse requirement: {text}"))
    } else {
        Ok(Expression::Exists(text.to_owned()))
    }
}
