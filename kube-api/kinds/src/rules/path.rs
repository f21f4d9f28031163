//! Parses the `fieldPath` of a validation rule, such as `.spec.replicas` or `['a name']`.

use serde_json::Value;

/// Returns the path as formatted in field errors, or `None` if the schema has no such field.
pub(super) fn field_path(path: &str, schema: &Value) -> Option<String> {
    let mut rest = path;
    let mut schema = schema;
    let mut formatted = String::new();
    while !rest.is_empty() {
        let (name, after) = split_first_segment(rest)?;
        rest = after;
        let properties = schema.get("properties").filter(|of| of.is_object());
        match properties {
            Some(properties) => {
                schema = properties.get(&name)?;
                let dot = if formatted.is_empty() { "" } else { "." };
                formatted = format!("{formatted}{dot}{name}");
            }
            None => {
                schema = schema.get("additionalProperties").filter(|of| of.is_object())?;
                formatted = format!("{formatted}[{name}]");
            }
        }
    }
    Some(formatted)
}

/// Splits a path into its first field name and the remainder.
fn split_first_segment(path: &str) -> Option<(String, &str)> {
    if let Some(rest) = path.strip_prefix('.') {
        let end = rest.find(['.', '[']).unwrap_or(rest.len());
        let (name, rest) = rest.split_at(end);
        return (!name.is_empty()).then(|| (name.to_owned(), rest));
    }
    let mut chars = path.strip_prefix("['")?.chars();
    let mut name = String::new();
    loop {
        match chars.next()? {
            '\'' => break,
            '\\' => name.push(match chars.next()? {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                plain @ ('\'' | '\\') => plain,
                _ => return None,
            }),
            char => name.push(char),
        }
    }
    Some((name, chars.as_str().strip_prefix(']')?))
}
