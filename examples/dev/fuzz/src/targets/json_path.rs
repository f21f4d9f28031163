#[rustfmt::skip]
#[path = "../../../../../kube-api/kinds/src/json_path.rs"]
mod parser;

use serde_json::{Value, json};

pub use self::parser::JsonPath;
use crate::Target;
use crate::target::split_seeds;

/// A JSONPath selects what its JSON pointer does, and an escaped name selects its field. A tab ends the path.
pub const JSON_PATH: Target = Target {
    name: "json_path",
    check,
    seeds: || split_seeds(include_str!("../../seeds/json_path.txt"), "\n"),
    max_memory: 16 << 20,
};

fn check(input: &[u8]) -> bool {
    let input = String::from_utf8_lossy(input);
    let (text, object) = input.split_once('\t').unwrap_or((&input, ""));
    let object: Value = serde_json::from_str(object).unwrap_or_else(|_| json!({"a": [{"a": 1}, {"b": "x"}]}));

    let escaped: String = text.chars().flat_map(|char| ['\\', char]).collect();
    let field = JsonPath::parse(&format!(".k{escaped}")).expect("any name can be escaped");
    assert_eq!(field.find(&json!({format!("k{text}"): 1})), [&json!(1)]);

    let Some(path) = JsonPath::parse(text) else { return false };
    let found = path.find(&object);
    assert!(found.len() <= 1000);
    if let (Some(pointer), [value]) = (path.pointer(), &found[..]) {
        assert_eq!(object.pointer(&pointer), Some(*value));
    }
    true
}
