use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::*;

fn error(text: &str) -> String {
    from_str::<Value>(text).unwrap_err().to_string()
}

#[test]
fn yaml_values_follow_version_1_1() {
    for (text, expected) in [
        ("[0400, 0o17, 0x1F, -0b11, 1_000, +1, 08, 0]", json!([256, 15, 31, -3, 1000, 1, 8, 0])),
        ("[1.0, 1e3, .5, -1.5e-1, 1., 1e30]", json!([1, 1000, 0.5, -0.15, 1, 1e30])),
        ("[.1_0, ._1, .]", json!([0.1, "._1", "."])),
        ("[18446744073709551615]", json!([u64::MAX])),
        ("[y, No, ON, off, yEs, tRUE, 'yes']", json!([true, false, true, false, "yEs", "tRUE", "yes"])),
        ("[~, Null, nULL, '', !!null ~]", json!([null, null, "nULL", "", null])),
        (
            "[1:30, 2026-01-01, 1.2.3, 0x, 1e999, +inf, _1]",
            json!(["1:30", "2026-01-01", "1.2.3", "0x", "1e999", "+inf", "_1"]),
        ),
        ("[!!str 1, !!int '2', !!float 3, !!binary YQ==, !own 4]", json!(["1", 2, 3, "a", "4"])),
        ("{010: a, on: b, 1.50: c, d: }", json!({"8": "a", "true": "b", "1.5": "c", "d": null})),
        ("[&a {p: 1, q: 1}, {p: 2, <<: *a, q: 2}]", json!([{"p": 1, "q": 1}, {"p": 1, "q": 2}])),
        ("{<<: [{p: 1}, {p: 2, q: 2}], '<<': <<}", json!({"p": 1, "q": 2, "<<": "<<"})),
        ("\u{feff}a: |\r\n  b\r\n---\r\n]", json!({"a": "b\n"})),
        ("# nothing", Value::Null),
    ] {
        assert_eq!(from_str::<Value>(text).expect(text), expected, "{text}");
    }
    assert_eq!(documents::<Value>("---\n---\na: 1\na: 2\n---\n3\n").unwrap(), [json!({"a": 2}), json!(3)]);
    let utf16: Vec<u8> = "\u{feff}[ä]".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(Document::from_slice(&utf16).unwrap().decode::<Value>().unwrap(), json!(["ä"]));
}

#[test]
fn yaml_files_joined_with_byte_order_marks_read_like_clean_ones() {
    let joined = "\u{feff}a: 1\n\u{feff}---\nb: 2\n---\n\u{feff}c: 3\n";
    let text = kube_shared_base::text::decode(joined).unwrap();
    assert_eq!(documents::<Value>(&text).unwrap(), [json!({"a": 1}), json!({"b": 2}), json!({"c": 3})]);

    // Text that was not decoded is refused, so the mark never becomes part of a key.
    assert!(documents::<Value>("a: 1\n\u{feff}b: 2\n").is_err());
}

#[test]
fn yaml_in_utf16_without_a_byte_order_mark_is_refused() {
    let utf16: Vec<u8> = "a: 1".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert!(Document::from_slice(&utf16).is_err());
}

#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct SampleYamlConfig {
    password: String,
    port: u16,
    lists: BTreeMap<String, Vec<u8>>,
}

#[test]
fn yaml_null_deserializes_as_empty_and_any_scalar_as_string() {
    let lists = BTreeMap::from([("a".to_owned(), Vec::new())]);
    let expected = SampleYamlConfig { password: "0123".to_owned(), port: 0, lists };
    assert_eq!(from_str("password: 0123\nport:\nlists:\n  a:\n"), Ok(expected));
    assert_eq!(from_str(""), Ok(SampleYamlConfig::default()));
    let rest = Document::parse("{kind: A, a: [{kind: B, b: null}]}").unwrap().without(&["kind"]);
    assert_eq!(rest.decode(), Ok(json!({"a": [{"kind": "B"}]})));
}

#[test]
fn yaml_errors_include_line_number() {
    for (text, expected) in [
        ("password: a\n\nport: x\n", "line 3: invalid type: string \"x\", expected u16"),
        ("lists:\n  a:\n  - 1\n  - 300\n", "line 4: invalid value: integer `300`, expected u8"),
        ("# c\nport: 1\nprot: 2\n", "line 3: unknown field `prot`"),
        ("{port:1}", "line 1: unknown field `port:1`"),
        ("port: 1\nport: 2\n", "line 2: key \"port\" already set in map"),
        ("port: 1\npassword: a: b\n", "line 2: "),
        ("\n[1]: a\n", "line 2: invalid map key"),
        ("\n<<: 1\n", "line 2: map merge requires map"),
        ("\nport: .inf\n", "line 2: unsupported value: .inf"),
    ] {
        let found = from_str::<SampleYamlConfig>(text).unwrap_err().to_string();
        assert!(found.starts_with(expected), "{text:?}: {found}");
    }
}

#[test]
fn decode_as_json_preserves_line_numbers() {
    let read = |text| {
        Document::parse(text).unwrap().decode_as_json::<SampleYamlConfig>().map_err(|error| error.to_string())
    };
    assert_eq!(
        read("port: 010\nlists: {a: [1, 2]}").map(|config| (config.port, config.lists["a"].len())),
        Ok((8, 2))
    );
    assert_eq!(
        read("# c\nlists:\n  a:\n  - 1\n  - x\nport: 1").unwrap_err(),
        "line 5: invalid type: string \"x\", expected u8"
    );
}

#[test]
fn yaml_limits_reject_alias_bombs_but_allow_large_files() {
    let many = format!("- &a {{b: [1, 2, 3]}}\n{}", "- *a\n".repeat(50_000));
    assert_eq!(from_str::<Vec<Value>>(&many).unwrap().len(), 50_001);
    let nested = |depth| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    assert!(from_str::<Value>(&nested(128)).is_ok());
    assert_eq!(error(&nested(129)), "line 1: exceeded max depth");
    assert_eq!(error(&format!("- &a {}\n- [*a]", nested(127))), "line 2: exceeded max depth");
    let level = |n: usize| format!("- &a{} [{}]\n", n + 1, format!("*a{n},").repeat(10));
    let bomb: String = (0..9).map(level).collect();
    assert!(error(&format!("- &a0 x\n{bomb}")).contains("excessive aliasing"));
    assert!(
        error(&format!("- &a {}\n{}", "x".repeat(1 << 20), "- *a\n".repeat(9)))
            .ends_with("excessive aliasing: aliases may add 8 MiB to the whole input")
    );
    assert!(from_str::<Value>("&a [*a]").is_err());
}

#[test]
fn yaml_alias_budget_spans_texts() {
    let keys: String = (0..150).map(|key| format!("k{key}: 1, ")).collect();
    let lists = format!("- &a [{}]\n{}", "x,".repeat(300), "- *a\n".repeat(500));
    let merges = format!("- &a {{{keys}}}\n{}", "- {<<: *a}\n".repeat(1000));
    let scalars = format!("- &a {}\n{}", "x".repeat(1 << 20), "- *a\n".repeat(40));

    for text in [lists, merges, scalars] {
        let mut budget = AliasBudget::default();
        let results = Vec::from_fn(4, |_| Document::all_within(&text, &mut budget));
        assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 1);
        assert!(results[3].as_ref().unwrap_err().to_string().ends_with("to the whole input"));
        assert!(Document::all_within("[&a x, *a]", &mut budget).is_ok(), "refused texts are not charged");
    }
}

#[test]
fn yaml_alias_budget_grows_with_the_input() {
    let labels: String = (0..20).map(|key| format!("k{key}: v, ")).collect();
    let manifest = format!("labels: &l {{{labels}}}\ncopies: [{}]\n", "*l,".repeat(10));

    let mut budget = AliasBudget::default();
    for _ in 0..2000 {
        Document::all_within(&manifest, &mut budget).unwrap();
    }
}
