use kube_api_values::regexp::Regex;

use crate::Target;
use crate::target::split_seeds;

/// Matching, finding and replacing agree, and a quoted text matches itself. A tab ends the pattern.
pub const REGEXP: Target = Target {
    name: "regexp",
    check,
    seeds: || split_seeds(include_str!("../../seeds/regexp.txt"), "\n"),
    max_memory: 128 << 20,
};

fn check(input: &[u8]) -> bool {
    let input = String::from_utf8_lossy(input);
    let (pattern, text) = input.split_once('\t').unwrap_or((&input, "aä 1\n"));
    // Matching takes time in proportion to the product of both sizes.
    let text = &text[..text.floor_char_boundary(32)];

    if !text.contains(r"\E") {
        let quoted = Regex::new(&format!(r"^\Q{text}\E$")).expect("any text can be quoted");
        assert_eq!(quoted.find_all(text, 2), [text]);
    }

    let Ok(regex) = Regex::new(pattern) else { return false };
    let found = regex.find_all(text, usize::MAX);
    assert_eq!(regex.is_match(text), !found.is_empty());
    assert_eq!(regex.replace_all(text, "$0"), text);
    assert_eq!(regex.replace_all(text, "").len() + found.concat().len(), text.len());
    true
}
