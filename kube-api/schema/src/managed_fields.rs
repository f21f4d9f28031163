//! Reorders the fields of `managedFields` entries without parsing their field sets.
//!
//! They are stored and served in upstream's order. A write has them sorted by name, as a printed
//! [`Value`](serde_json::Value) is, so that it recognizes unchanged entries by their text.

use crate::scanner::JsonScanner;

type EntryOrder = [&'static str; 7];

pub(crate) const STORED: EntryOrder =
    ["manager", "operation", "apiVersion", "time", "fieldsType", "fieldsV1", "subresource"];
pub(crate) const BY_NAME: EntryOrder =
    ["apiVersion", "fieldsType", "fieldsV1", "manager", "operation", "subresource", "time"];

/// Copies the next value of `json` to `out`, reordered if it is a compact list of entries. Returns `None` if it
/// is malformed.
pub(crate) fn copy(json: &mut JsonScanner<'_>, order: &EntryOrder, out: &mut Vec<u8>) -> Option<()> {
    let text = json.rest();
    let start = out.len();
    if copy_entries(json, order, out).is_some() {
        return Some(());
    }

    // The value cannot be reordered, so undo the attempt and copy it as it is.
    *json = JsonScanner::new(text);
    out.truncate(start);
    out.extend_from_slice(json.value_text()?.trim_ascii_start());
    Some(())
}

fn copy_entries(json: &mut JsonScanner<'_>, order: &EntryOrder, out: &mut Vec<u8>) -> Option<()> {
    let mut has_more = json.open(*b"[]")?;
    out.push(b'[');
    while has_more {
        copy_entry(json, order, out)?;
        has_more = json.next(b']')?;
        if has_more {
            out.push(b',');
        }
    }
    out.push(b']');
    Some(())
}

/// Copies one entry in the given order. Returns `None` if it has an unknown or duplicate field.
fn copy_entry(json: &mut JsonScanner<'_>, order: &EntryOrder, out: &mut Vec<u8>) -> Option<()> {
    let mut fields = order.map(|_| None);
    let mut has_more = json.open(*b"{}")?;
    while has_more {
        let start = json.rest();
        let key = json.key()?;
        json.value_text()?;

        let position = order.iter().position(|name| name.as_bytes() == &*key)?;
        let duplicate = fields[position].replace(json.consumed_of(start));
        if duplicate.is_some() {
            return None;
        }
        has_more = json.next(b'}')?;
    }

    out.push(b'{');
    for (index, field) in fields.into_iter().flatten().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        out.extend_from_slice(field);
    }
    out.push(b'}');
    Some(())
}
