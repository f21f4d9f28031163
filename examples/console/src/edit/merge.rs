//! A three-way merge of an edit with the changes that others made meanwhile.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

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
    let merged = merge_field("", [Some(base), Some(mine), Some(theirs)], &mut conflicts);
    (merged.unwrap_or_default(), conflicts)
}

fn merge_field(path: &str, sides: [Option<&Value>; 3], conflicts: &mut Vec<Conflict>) -> Option<Value> {
    match sides {
        [base, mine, theirs] if mine == base || mine == theirs => theirs.cloned(),
        [base, mine, theirs] if theirs == base => mine.cloned(),
        [None | Some(Value::Object(_)), Some(Value::Object(mine)), Some(Value::Object(theirs))] => {
            let keys = BTreeSet::from_iter(mine.keys().chain(theirs.keys()));
            let fields = keys.into_iter().filter_map(|key| {
                let value =
                    merge_field(&format!("{path}.{key}"), sides.map(|side| side?.get(key)), conflicts)?;
                Some((key.clone(), value))
            });
            Some(Value::Object(fields.collect()))
        }
        [Some(Value::Array(base)), Some(Value::Array(mine)), Some(Value::Array(theirs))]
            if has_same_names(base, mine) && has_same_names(base, theirs) =>
        {
            let item =
                |at: usize| merge_field(&format!("{path}[{at}]"), sides.map(|side| side?.get(at)), conflicts);
            Some(Value::Array((0..base.len()).filter_map(item).collect()))
        }
        [_, mine, theirs] => {
            let [mine_text, theirs] =
                [mine, theirs].map(|side| side.map(Value::to_string).unwrap_or_default());
            conflicts.push(Conflict { path: path.trim_start_matches('.').into(), theirs, mine: mine_text });
            mine.cloned()
        }
    }
}

/// Whether two lists hold the same named items, such as containers, in the same order. Other lists are atomic.
fn has_same_names(a: &[Value], b: &[Value]) -> bool {
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a["name"].is_string() && a["name"] == b["name"])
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
