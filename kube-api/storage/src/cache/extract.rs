//! Extracts a few values from a JSON document without building the rest.

use kube_api_schema::nesting;
use kube_api_schema::scanner::JsonScanner;
use serde::de::Error;
use serde_json::Value;

/// A JSON pointer whose leading segments match the scanner's position.
struct PendingPointer<'p> {
    /// The unmatched segments, without a leading slash. Empty once the scanner is at the pointer's value.
    rest: &'p str,
    /// The index of the pointer's value in the result.
    slot: usize,
}

/// Returns the values at the given JSON pointers (RFC 6901, through objects only), with `Null` for missing
/// ones. Everything else is skipped, because this runs on every change and usually needs only a few fields.
pub(super) fn extract_values(document: &[u8], pointers: &[&str]) -> serde_json::Result<Vec<Value>> {
    if let Some(values) = scan_document(document.trim_ascii_end(), pointers) {
        return Ok(values);
    }
    // The document is malformed, or another program has stored it with whitespace.
    let compact = serde_json::to_vec(&nesting::parse(document)?)?;
    scan_document(&compact, pointers).ok_or_else(|| Error::custom("a selectable field is nested too deeply"))
}

/// Scans compact JSON. Returns `None` for any other text, and leaves it to the full parser to say what is wrong.
fn scan_document(document: &[u8], pointers: &[&str]) -> Option<Vec<Value>> {
    let mut pending = Vec::with_capacity(pointers.len());
    for (slot, pointer) in pointers.iter().enumerate() {
        if let Some(rest) = pointer.strip_prefix('/') {
            pending.push(PendingPointer { rest, slot });
        }
    }

    let mut scanner = JsonScanner::new(document);
    let mut values = vec![Value::Null; pointers.len()];
    scan_value(&mut scanner, &pending, &mut values)?;
    if scanner.rest().is_empty() { Some(values) } else { None }
}

/// Consumes one value, and stores the parts of it that `pending` points to.
fn scan_value(
    scanner: &mut JsonScanner<'_>,
    pending: &[PendingPointer<'_>],
    values: &mut [Value],
) -> Option<()> {
    // An object after whitespace would be taken for another value, and skipped.
    if scanner.rest().first()?.is_ascii_whitespace() {
        return None;
    }
    if pending.is_empty() || !scanner.rest().starts_with(b"{") {
        return scanner.value_text().map(drop);
    }

    let mut has_more = scanner.open(*b"{}")?;
    let mut below = Vec::new();
    while has_more {
        let key = scanner.key()?;
        below.clear();
        for pointer in pending {
            if let Some(rest) = strip_segment(pointer.rest, &key) {
                below.push(PendingPointer { rest, slot: pointer.slot });
            }
        }

        if below.iter().any(|pointer| pointer.rest.is_empty()) {
            store(scanner.parse()?, &below, values)?;
        } else {
            scan_value(scanner, &below, values)?;
        }
        has_more = scanner.next(b'}')?;
    }
    Some(())
}

/// Returns the rest of a pointer whose first segment is `key`.
fn strip_segment<'p>(pointer: &'p str, key: &[u8]) -> Option<&'p str> {
    let rest = match pointer.as_bytes().get(key.len()..)? {
        [] => "",
        [b'/', ..] => pointer.get(key.len() + 1..)?,
        _ => return None,
    };
    if pointer.as_bytes().starts_with(key) { Some(rest) } else { None }
}

/// Stores a parsed value for the pointers that end at it, and its parts for those that lead further into it.
fn store(value: Value, pending: &[PendingPointer<'_>], values: &mut [Value]) -> Option<()> {
    // A single pointer ends at the value, and can take it without a copy.
    if let [only] = pending {
        *values.get_mut(only.slot)? = value;
        return Some(());
    }
    for PendingPointer { rest, slot } in pending {
        let found = if rest.is_empty() { Some(&value) } else { value.pointer(&format!("/{rest}")) };
        *values.get_mut(*slot)? = found.cloned().unwrap_or_default();
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn extracted_values_match_json_pointer_lookup() {
        let document = json!({"metadata": {"name": "a\"b", "labels": {"x": "y"}, "more": [1, {"name": "no"}]},
            "spec": {"nodeName": "n", "nodeNames": 1, "deep": {"er": [true, null]}}, "status": null, "f": 1.5, "text": "t"});
        let pointers = [
            "/metadata/name",
            "/metadata/labels",
            "/spec/nodeName",
            "/spec/deep/er",
            "/spec/deep",
            "/status/phase",
            "/text/below",
            "/f/below",
            "/metadata/more/name",
            "/missing",
            "/metadata/name",
        ];
        let expected: Vec<_> =
            pointers.iter().map(|pointer| document.pointer(pointer).cloned().unwrap_or_default()).collect();
        let spaced = document.to_string().replace(":{", ": {");
        for text in [format!("{document}"), format!("{document}\n"), format!("{document:#}"), spaced] {
            assert_eq!(extract_values(text.as_bytes(), &pointers).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn extract_rejects_malformed_json() {
        for text in ["{", "{\"a\":1}x", "{\"a\":[1}", ""] {
            assert!(extract_values(text.as_bytes(), &["/b"]).is_err(), "{text}");
        }
    }
}
