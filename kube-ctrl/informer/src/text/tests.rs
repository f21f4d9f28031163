use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use serde_json::{Value, json};

use super::Sieve::{Mentioning, Nothing, Within};
use super::{Head, Scan};

/// Strings made of all that means something outside of them.
const WORD: &str = r#"[\\"\[\]{},: aé\n]{0,70}"#;

fn values() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![Just(Value::Null), any::<i32>().prop_map(Value::from), WORD.prop_map(Value::from)];
    leaf.prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..4).prop_map(Value::from),
            btree_map(WORD, inner, 0..4).prop_map(Value::from_iter)
        ]
    })
}

proptest! {
    #[test]
    fn a_sieve_leaves_what_a_decoder_would(lost in values(), kept in values()) {
        let whole = json!({"x": lost, "y": [{"x": lost, "y": kept}, {"x": 1}], "z": kept});
        let sieve = Within(&[("x", Nothing), ("y", Within(&[("x", Nothing)])), ("z", Within(&[]))]);
        for text in [format!("{whole}"), format!("{whole:#}")] {
            let left: Value = serde_json::from_str(&sieve.sift(&text).unwrap()).unwrap();
            prop_assert_eq!(left, json!({"y": [{"y": kept}, {}], "z": kept}));
        }
    }

    #[test]
    fn what_is_broken_off_has_no_end(value in values(), at: prop::sample::Index) {
        let text = json!({"a": value}).to_string();
        let part = &text[..text.floor_char_boundary(at.index(text.len()))];
        prop_assert_eq!((Scan::new(part).place(), Within(&[]).sift(part)), (None, None));
    }

    #[test]
    fn a_head_is_found_among_anything(other in values(), name in WORD) {
        let metadata = json!({"labels": {"uid": other}, "name": name, "namespace": 7, "resourceVersion": "3"});
        let text = json!({"data": {"metadata": other}, "metadata": metadata}).to_string();
        prop_assert_eq!(Head::of(&text), Head { name: name.into(), version: "3".into(), ..Head::default() });
    }
}

#[test]
fn items_are_kept_by_their_words() {
    assert_eq!(Mentioning(&["b"]).sift(r#"["a", {"b": 1}, "c"]"#).unwrap(), r#"[{"b": 1}]"#);
}
