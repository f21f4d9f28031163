//! Inputs that are larger or more regular than those that mutation finds.

use fuzz::targets::{self, JsonPath};
use fuzz::within_memory;
use kube_api_values::regexp::Regex;
use kube_api_values::yaml::Document;
use serde_json::json;

fn assert_too_large(pattern: &str) {
    assert!(Regex::new(pattern).is_err_and(|error| error.to_string().contains("expression too large")));
}

/// Returns `count` characters of which no two are adjacent.
fn scattered(count: usize) -> String {
    ('一'..).step_by(2).take(count).collect()
}

#[test]
fn regexp_memory_is_linear_in_capture_groups() {
    let regex = Regex::new(&"(a?)".repeat(1000)).unwrap();
    let text = "a".repeat(600);
    within_memory(8 << 20, || assert_eq!(regex.find_all(&text, 1), [&text]));
    within_memory(8 << 20, || assert_eq!(regex.replace_all("aa", "<$2>"), "<a>"));
}

#[test]
fn regexp_redundant_groups_do_not_copy_their_content() {
    let pattern = format!("{}{}{}", "(?:".repeat(1000), r"\d".repeat(1000), ")".repeat(1000));
    within_memory(2 << 20, || Regex::new(&pattern).unwrap());
}

#[test]
fn regexp_limit_counts_classes_inside_brackets() {
    assert_too_large(&format!("[{}]", r"\pL".repeat(2000)));
}

#[test]
fn regexp_limit_counts_case_folding() {
    assert_too_large(&format!("(?i){}", r"\P{Any}".repeat(300)));
}

#[test]
fn regexp_limit_counts_repeated_classes_in_alphabet() {
    assert_too_large(&(scattered(1500) + &".".repeat(1500)));
}

#[test]
fn regexp_limit_counts_ranges_of_repeated_class() {
    let all: String = ('一'..).take(8000).collect();
    assert_too_large(&format!("{all}[{}]{{1000}}", scattered(4000)));
}

#[test]
fn yaml_limit_counts_entries_of_nested_merges() {
    let entries: String = (0..4000).map(|key| format!("k{key}: 1, ")).collect();
    let text = format!("{}{{{entries}}}{}", "&a {<<: ".repeat(120), "}".repeat(120));
    assert!(Document::parse(&text).is_err_and(|error| error.to_string().ends_with("excessive merging")));
}

#[test]
fn json_path_nested_filters_stop_at_work_limit() {
    let object = (0..40).fold(json!(1), |inner, _| json!({"a": [inner]}));
    let path = JsonPath::parse(&format!("{}..a{}", "..a[?(@".repeat(4), ")]".repeat(4))).unwrap();
    assert!(within_memory(8 << 20, || path.find(&object)).is_empty());
}

#[test]
fn spdy_unread_data_does_not_keep_read_buffers() {
    let mut input = (targets::SPDY.seeds)().pop().unwrap();
    let one_byte = b"\0\0\0\x01\0\0\0\x01x";
    let ignored = [&b"\x80\x03\0\x04\0\0\x40\0"[..], &[0; 0x4000]].concat();
    input.extend([&one_byte[..], &ignored].concat().repeat(256));
    // The check itself holds one copy of the input.
    assert!(within_memory(input.len() as u64 + (1 << 20), || (targets::SPDY.check)(&input)));
}

#[test]
fn tar_limit_counts_holes_of_gnu_sparse_files() {
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::GNUSparse);
    header.set_size(0);
    let gnu = header.as_gnu_mut().unwrap();
    gnu.sparse[0].set_offset(1 << 60);
    gnu.sparse[0].set_length(0);
    gnu.set_real_size(1 << 60);
    assert!(!targets::TAR.run(header.as_bytes()));
}
