use kube_api_values::yaml::{self, Document};
use serde_json::Value;

use crate::Target;
use crate::target::split_seeds;

/// Both YAML decoders agree, and a value written as JSON reads back the same.
pub const YAML: Target = Target {
    name: "yaml",
    check,
    seeds: || split_seeds(include_str!("../../seeds/yaml.txt"), "\n\n"),
    max_memory: 512 << 20,
};

fn check(input: &[u8]) -> bool {
    let _ = Document::all(&String::from_utf8_lossy(input));
    let Ok(document) = Document::from_slice(input) else { return false };
    let Ok(value) = document.decode::<Value>() else { return false };

    match document.decode_as_json::<Value>() {
        Ok(through_json) => assert_eq!(through_json, value),
        Err(error) => assert!(error.to_string().contains("recursion limit"), "{error}"),
    }
    assert_eq!(yaml::from_str(&to_ascii(&value)), Ok(value));
    assert!(document.without(&["kind"]).decode::<Value>().is_ok());
    true
}

/// Writes JSON with YAML's escapes, since YAML forbids some characters that JSON leaves as they are.
fn to_ascii(value: &Value) -> String {
    let mut text = String::new();
    for char in value.to_string().chars() {
        match char {
            ' '..='~' => text.push(char),
            _ => text += &format!("\\U{:08x}", u32::from(char)),
        }
    }
    text
}
