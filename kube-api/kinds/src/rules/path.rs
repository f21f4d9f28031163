//! Parses the `fieldPath` of a validation rule, such as `.spec.replicas` or `['a name']`.

use serde_json::Value;

/// Returns the path as formatted in field errors, or `None` if the schema has no such field.
pub(super) fn field_path(path: &str, mut schema: &Value) -> Option<String> {
    let mut rest = path;
    let mut formatted = String::new();
    while !rest.is_empty() {
        let (name, after) = split_first_segment(rest)?;
        rest = after;

        // The schema decides whether a segment is shown as a field or as a map key, however it was written.
        if let Some(Value::Object(properties)) = schema.get("properties") {
            schema = properties.get(&name)?;
            let dot = if formatted.is_empty() { "" } else { "." };
            formatted = format!("{formatted}{dot}{name}");
        } else {
            schema = schema.get("additionalProperties").filter(|values| values.is_object())?;
            formatted = format!("{formatted}[{name}]");
        }
    }
    Some(formatted)
}

/// Splits a path into its first field name and the remainder.
fn split_first_segment(path: &str) -> Option<(String, &str)> {
    let Some(rest) = path.strip_prefix('.') else { return split_quoted_segment(path) };

    let end = rest.find(['.', '[']).unwrap_or(rest.len());
    let (name, rest) = rest.split_at(end);
    if name.is_empty() {
        return None;
    }
    Some((name.to_owned(), rest))
}

/// Splits a path that starts with `['name']` into the unescaped name and the remainder.
fn split_quoted_segment(path: &str) -> Option<(String, &str)> {
    let mut chars = path.strip_prefix("['")?.chars();
    let mut name = String::new();
    loop {
        match chars.next()? {
            '\'' => break,
            '\\' => name.push(unescape(chars.next()?)?),
            plain => name.push(plain),
        }
    }
    Some((name, chars.as_str().strip_prefix(']')?))
}

/// Returns the character that a backslash followed by `escaped` stands for.
fn unescape(escaped: char) -> Option<char> {
    match escaped {
        'n' => Some('\n'),
        't' => Some('\t'),
        'r' => Some('\r'),
        '\'' | '\\' => Some(escaped),
        _ => None,
    }
}
