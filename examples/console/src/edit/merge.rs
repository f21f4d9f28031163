//! A three-way merge of an edit with the changes that others made meanwhile.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::value::Index;
use serde_json::{Map, Value};

/// A field that both sides changed differently. The values are JSON text, or empty if the field was removed.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Conflict {
    path: String,
    theirs: String,
    mine: String,
}

/// Applies the changes from `base` to `mine` to `theirs`. Where they conflict, the result has the value of `mine`.
pub(crate) fn merge(base: &Value, mine: &Value, theirs: &Value) -> (Value, Vec<Conflict>) {
    let mut conflicts = Vec::new();
    let versions = Versions { base: Some(base), mine: Some(mine), theirs: Some(theirs) };
    let merged = merge_field("", versions, &mut conflicts);
    (merged.unwrap_or_default(), conflicts)
}

/// The three versions of one field. `None` means that the field is absent in that version.
#[derive(Clone, Copy)]
struct Versions<'a> {
    base: Option<&'a Value>,
    mine: Option<&'a Value>,
    theirs: Option<&'a Value>,
}

impl Versions<'_> {
    /// Returns the versions of an object's field or of an array's item.
    fn child(self, index: impl Index + Copy) -> Self {
        Self {
            base: self.base.and_then(|value| value.get(index)),
            mine: self.mine.and_then(|value| value.get(index)),
            theirs: self.theirs.and_then(|value| value.get(index)),
        }
    }
}

/// Returns the merged value, or `None` if the field is removed.
fn merge_field(path: &str, versions: Versions<'_>, conflicts: &mut Vec<Conflict>) -> Option<Value> {
    let Versions { base, mine, theirs } = versions;
    if mine == base || mine == theirs {
        return theirs.cloned();
    }
    if theirs == base {
        return mine.cloned();
    }

    // Both sides have changed the field, but they may have changed different parts of it.
    match (base, mine, theirs) {
        (None | Some(Value::Object(_)), Some(Value::Object(mine)), Some(Value::Object(theirs))) => {
            let keys: BTreeSet<&String> = mine.keys().chain(theirs.keys()).collect();
            let mut fields = Map::new();
            for key in keys {
                if let Some(value) = merge_field(&format!("{path}.{key}"), versions.child(key), conflicts) {
                    fields.insert(key.clone(), value);
                }
            }
            Some(Value::Object(fields))
        }
        (Some(Value::Array(base)), Some(Value::Array(mine)), Some(Value::Array(theirs)))
            if has_same_names(base, mine) && has_same_names(base, theirs) =>
        {
            let mut items = Vec::new();
            for index in 0..base.len() {
                if let Some(item) = merge_field(&format!("{path}[{index}]"), versions.child(index), conflicts)
                {
                    items.push(item);
                }
            }
            Some(Value::Array(items))
        }
        _ => {
            conflicts.push(Conflict {
                path: path.trim_start_matches('.').into(),
                theirs: theirs.map_or_default(Value::to_string),
                mine: mine.map_or_default(Value::to_string),
            });
            mine.cloned()
        }
    }
}

/// Whether two lists hold the same named items, such as containers, in the same order. Other lists are atomic.
fn has_same_names(base: &[Value], edited: &[Value]) -> bool {
    base.len() == edited.len()
        && base
            .iter()
            .zip(edited)
            .all(|(base, edited)| base["name"].is_string() && base["name"] == edited["name"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merge_keeps_both_sides_and_reports_overlaps() {
        let named = |a, b| format!("{{c: [{{name: a, v: {a}}}, {{name: b, v: {b}}}]}}");
        let cases: [([&str; 4], &[&str]); 8] = [
            (["{a: 1, b: 1}", "{a: 2, b: 1}", "{a: 1, b: 2}", "{a: 2, b: 2}"], &[]),
            (["{a: 1, b: 1}", "{b: 1}", "{a: 1, b: 1, c: 1}", "{b: 1, c: 1}"], &[]),
            (["{}", "{m: {a: 1}}", "{m: {b: 1}}", "{m: {a: 1, b: 1}}"], &[]),
            (["{a: 1}", "{a: 2}", "{a: 2}", "{a: 2}"], &[]),
            (["{m: {a: 1}}", "{m: {a: 2}}", "{m: {a: 3}}", "{m: {a: 2}}"], &["m.a"]),
            (["{a: 1, b: 1}", "{b: 2}", "{a: 2}", "{b: 2}"], &["a", "b"]),
            (["{l: [1, 1]}", "{l: [2, 1]}", "{l: [1, 2]}", "{l: [2, 1]}"], &["l"]),
            ([&named(1, 1), &named(2, 1), &named(1, 2), &named(2, 2)], &[]),
        ];
        for (texts, paths) in cases {
            let [base, mine, theirs, expected] =
                texts.map(|text| serde_saphyr::from_str::<Value>(text).unwrap());
            let (merged, conflicts) = merge(&base, &mine, &theirs);
            assert_eq!(merged, expected, "{texts:?}");
            assert_eq!(Vec::from_iter(conflicts.iter().map(|it| it.path.as_str())), paths, "{texts:?}");
        }
    }
}
