//! Paths to fields, as rules name them: `.spec.replicas`, `['a name']`.

use serde_json::Value;

/// The path as errors show it, if the schema has such a field.
pub(super) fn field_path(path: &str, schema: &Value) -> Option<String> {
    let (mut rest, mut schema, mut shown) = (path, schema, String::new());
    while !rest.is_empty() {
        let (name, after) = step(rest)?;
        rest = after;
        let properties = schema.get("properties").filter(|of| of.is_object());
        match properties {
            Some(properties) => {
                schema = properties.get(&name)?;
                let dot = if shown.is_empty() { "" } else { "." };
                shown = format!("{shown}{dot}{name}");
            }
            None => {
                schema = schema.get("additionalProperties").filter(|of| of.is_object())?;
                shown = format!("{shown}[{name}]");
            }
        }
    }
    Some(shown)
}

/// The first name of a path and what follows it.
fn step(path: &str) -> Option<(String, &str)> {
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
