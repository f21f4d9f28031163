//! Parses the lines of `defaults.txt`, whose syntax the [parent module](super) describes.

use super::{DefaultingPathStep, FieldDefault};

/// Expands each `{a,b}` in a rule's path into one line per alternative.
pub(super) fn expand_braces(line: &str) -> Vec<String> {
    // A brace after the `=` belongs to the JSON value.
    if let Some((before, rest)) = line.split_once('{')
        && !before.contains("= ")
        && let Some((names, after)) = rest.split_once('}')
    {
        return names.split(',').flat_map(|name| expand_braces(&format!("{before}{name}{after}"))).collect();
    }
    vec![line.to_owned()]
}

/// The reason why a line is not a defaulting rule.
#[derive(Debug, thiserror::Error)]
pub(super) enum ParseRuleError {
    #[error("expected `path = JSON`")]
    MissingValue,
    #[error("the default value is not JSON")]
    InvalidValue(#[source] serde_json::Error),
}

/// Parses a rule into the steps to the parent object and the default to set there.
pub(super) fn parse_rule(line: &str) -> Result<(Vec<DefaultingPathStep>, FieldDefault), ParseRuleError> {
    let (path, value) = line.split_once("= ").ok_or(ParseRuleError::MissingValue)?;
    let value = serde_json::from_str(value.trim()).map_err(ParseRuleError::InvalidValue)?;
    let zero_is_unset = path.ends_with('~');
    let path = path.trim_suffix('~').trim();

    let (parents, field) = path.rsplit_once('.').unwrap_or(("", path));
    let steps = parents.split('.').flat_map(parse_segment).collect();
    Ok((steps, FieldDefault { field: field.to_owned(), value, zero_is_unset }))
}

/// Parses one segment of a path: a name, a condition, or a name followed by a condition.
fn parse_segment(segment: &str) -> Vec<DefaultingPathStep> {
    let (name, condition) = segment.split_once('(').unwrap_or((segment, ""));

    let mut steps = Vec::new();
    if let Some(list) = name.strip_suffix("[]") {
        steps.push(DefaultingPathStep::EachItem(list.to_owned()));
    } else if let Some(object) = name.strip_suffix('!') {
        steps.push(DefaultingPathStep::DescendOrCreate(object.to_owned()));
    } else if !name.is_empty() {
        steps.push(DefaultingPathStep::Descend(name.to_owned()));
    }

    if let Some(condition) = condition.strip_suffix(')')
        && let Some((field, value)) = condition.split_once('=')
    {
        steps.push(DefaultingPathStep::IfEquals { field: field.to_owned(), value: value.to_owned() });
    }
    steps
}
