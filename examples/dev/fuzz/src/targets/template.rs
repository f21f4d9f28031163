#[rustfmt::skip]
#[path = "../../../../../kube-netproxy/ingress/src/annotations/template/parser.rs"]
mod parser;

use self::parser::{IngressName, Part, parse};
use crate::Target;
use crate::target::split_seeds;

/// An annotation template has no control characters, few parts, and parses the same after a literal prefix.
pub const TEMPLATE: Target = Target {
    name: "template",
    check,
    seeds: || split_seeds(include_str!("../../seeds/template.txt"), "\n"),
    max_memory: 1 << 20,
};

const INGRESS: IngressName<'_> = IngressName { namespace: "shop", name: "web" };

fn check(input: &[u8]) -> bool {
    let text = String::from_utf8_lossy(input);
    let Ok(parts) = parse(&text, INGRESS) else { return false };
    assert!(parts.len() <= 65);
    for part in &parts {
        if let Part::Literal(literal) = part {
            assert!(!literal.contains(char::is_control));
            assert_eq!(parse(literal, INGRESS).as_deref(), Ok(std::slice::from_ref(part)));
        }
    }

    let prefixed = parse(&format!("é{text}"), INGRESS).expect("a literal prefix is valid");
    match text.split('$').next() {
        Some("") if !text.is_empty() => assert_eq!(prefixed[1..], parts),
        _ => assert_eq!(prefixed[1..], parts[1..]),
    }
    true
}
