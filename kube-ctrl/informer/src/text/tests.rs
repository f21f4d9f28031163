use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::JsonProjection::{Mentioning, Nothing, Within};
use super::{JsonScanner, ObjectIdentity};

/// A regex for strings made of JSON's structural and escape characters.
const TRICKY_STRING: &str = r#"[\\"\[\]{},: aé\n]{0,70}"#;

fn values() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<i32>().prop_map(Value::from),
        TRICKY_STRING.prop_map(Value::from)
    ];
    leaf.prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::from),
            btree_map(TRICKY_STRING, inner, 0..4).prop_map(Value::from_iter)
        ]
    })
}

proptest! {
    #[test]
    fn projection_drops_only_selected_fields(dropped in values(), kept in values()) {
        let whole = json!({"x": dropped, "y": [{"x": dropped, "y": kept}, {"x": 1}], "z": kept});
        let projection = Within(&[("x", Nothing), ("y", Within(&[("x", Nothing)])), ("z", Within(&[]))]);
        for text in [format!("{whole}"), format!("{whole:#}")] {
            let projected: Value = serde_json::from_str(&projection.sift(&text).unwrap()).unwrap();
            prop_assert_eq!(projected, json!({"y": [{"y": kept}, {}], "z": kept}));
        }
    }

    #[test]
    fn truncated_json_is_rejected(value in values(), at: prop::sample::Index) {
        let text = json!({"a": value}).to_string();
        let part = &text[..text.floor_char_boundary(at.index(text.len()))];
        prop_assert_eq!((JsonScanner::new(part).skip_value(), Within(&[]).sift(part)), (None, None));
    }

    #[test]
    fn object_identity_scan_ignores_nested_and_non_string_fields(other in values(), name in TRICKY_STRING) {
        let metadata = json!({"labels": {"uid": other}, "name": name, "namespace": 7, "resourceVersion": "3"});
        let text = json!({"data": {"metadata": other}, "metadata": metadata}).to_string();
        prop_assert_eq!(ObjectIdentity::of(&text), ObjectIdentity { name: name.into(), version: "3".into(), ..ObjectIdentity::default() });
    }
}

#[test]
fn substring_projection_keeps_only_matching_items() {
    assert_eq!(Mentioning(&["b"]).sift(r#"["a", {"b": 1}, "c"]"#).unwrap(), r#"[{"b": 1}]"#);
}
