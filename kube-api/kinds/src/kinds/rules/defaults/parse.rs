//! Parses the lines of `defaults.txt`.

use super::{DefaultingPathStep, FieldDefault};

/// Expands each `{a,b}` in a rule's path into one line per alternative.
pub(super) fn expand_braces(line: &str) -> Vec<String> {
    let parts =
        line.split_once('{').and_then(|(a, rest)| rest.split_once('}').map(|(names, b)| (a, names, b)));
    match parts {
        Some((before, names, after)) if !before.contains("= ") => {
            names.split(',').flat_map(|name| expand_braces(&format!("{before}{name}{after}"))).collect()
        }
        _ => vec![line.to_owned()],
    }
}

pub(super) fn parse_rule(line: &str) -> Option<(Vec<DefaultingPathStep>, FieldDefault)> {
    let (path, value) = line.split_once("= ")?;
    let (path, zero_is_unset) = path.strip_suffix('~').map_or((path, false), |path| (path, true));
    let path = path.trim();
    let (steps, field) = path.rsplit_once('.').unwrap_or(("", path));
    let value = serde_json::from_str(value.trim()).ok()?;
    let steps = steps.split('.').filter(|s| !s.is_empty()).flat_map(parse_steps).collect();
    Some((steps, FieldDefault { field: field.to_owned(), value, zero_is_unset }))
}

fn parse_steps(text: &str) -> Vec<DefaultingPathStep> {
    let (name, condition) = match text.split_once('(') {
        Some((name, condition)) => (name, condition.strip_suffix(')').and_then(|c| c.split_once('='))),
        None => (text, None),
    };
    let mut steps = Vec::new();
    match (name.strip_suffix("[]"), name.strip_suffix('!')) {
        (Some(list), _) => steps.push(DefaultingPathStep::EachItem(list.to_owned())),
        (_, Some(object)) => steps.push(DefaultingPathStep::DescendOrCreate(object.to_owned())),
        _ if name.is_empty() => {}
        _ => steps.push(DefaultingPathStep::Descend(name.to_owned())),
    }
    steps.extend(
        condition.map(|(field, value)| DefaultingPathStep::IfEquals(field.to_owned(), value.to_owned())),
    );
    steps
}
