//! Merges two lists of tolerations.

use kube_api_values::json::text;
use serde_json::Value;

/// Concatenates the lists, and drops each toleration that another one makes redundant. Of equal tolerations,
/// the first is kept.
pub(super) fn merge(mut first: Vec<Value>, second: Vec<Value>) -> Vec<Value> {
    first.extend(second);
    let mut merged: Vec<Value> = Vec::new();
    for (at, toleration) in first.iter().enumerate() {
        let mut later = first.iter().skip(at + 1).filter(|other| !is_equal(other, toleration));
        let redundant = merged.iter().any(|other| is_superset(other, toleration))
            || later.any(|other| is_superset(other, toleration));
        if !redundant {
            merged.push(toleration.clone());
        }
    }
    merged
}

fn seconds(toleration: &Value) -> Option<i64> {
    toleration.get("tolerationSeconds").and_then(Value::as_i64)
}

fn is_equal(a: &Value, b: &Value) -> bool {
    seconds(a) == seconds(b)
        && ["key", "operator", "value", "effect"].iter().all(|key| text(&a[key]) == text(&b[key]))
}

/// Whether `wide` tolerates every taint that `narrow` does, for at least as long.
fn is_superset(wide: &Value, narrow: &Value) -> bool {
    if is_equal(wide, narrow) {
        return true;
    }

    // An empty key with `Exists` matches every key, and an empty effect matches every effect.
    let key = text(&wide["key"]);
    let operator = text(&wide["operator"]);
    let effect = text(&wide["effect"]);
    let covers_key = key == text(&narrow["key"]) || (key.is_empty() && operator == "Exists");
    let covers_effect = effect == text(&narrow["effect"]) || effect.is_empty();
    let covers_value = match operator {
        "" | "Equal" => narrow["operator"] == "Equal" && text(&wide["value"]) == text(&narrow["value"]),
        "Exists" => true,
        _ => false,
    };

    // A toleration without `tolerationSeconds` lasts forever.
    let lasts_as_long = match (effect, seconds(wide)) {
        ("NoExecute", Some(limit)) => seconds(narrow).is_some_and(|seconds| seconds <= limit),
        _ => true,
    };
    covers_key && covers_effect && covers_value && lasts_as_long
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn toleration_merge_drops_redundant_entries() {
        let one = |key: &str, operator: &str, value: &str, effect: &str| json!({"key": key, "operator": operator, "value": value, "effect": effect});
        let all = json!({"operator": "Exists"});
        let exists = one("a", "Exists", "", "NoSchedule");
        let equal = one("a", "Equal", "1", "NoSchedule");
        let other = one("a", "Equal", "2", "NoSchedule");
        let bare = one("a", "", "1", "NoSchedule");
        let evicted = |seconds: Value| json!({"key": "a", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds});
        let short = evicted(json!(1));
        let long = evicted(json!(2));
        let ever = evicted(Value::Null);
        let cases = [
            (vec![], vec![&equal], vec![&equal]),
            (vec![&equal], vec![&equal], vec![&equal]),
            (vec![&equal, &other], vec![&exists], vec![&exists]),
            (vec![&exists], vec![&equal, &short], vec![&exists, &short]),
            (vec![&equal], vec![&other], vec![&equal, &other]),
            (vec![&equal], vec![&bare], vec![&bare]),
            (vec![&short], vec![&long], vec![&long]),
            (vec![&long], vec![&ever], vec![&ever]),
            (vec![&short, &equal], vec![&all], vec![&all]),
        ];
        for (first, second, merged) in cases {
            let list = |list: Vec<&Value>| list.into_iter().cloned().collect::<Vec<_>>();
            assert_eq!(merge(list(first), list(second)), list(merged));
        }
    }
}
