use super::*;

#[test]
fn regex_matching_follows_go_semantics() {
    for (pattern, matching, other) in [
        (r"^\w{1,24}$", "abc", "größe"),
        (r"^\d+$", "12", "١٢"),
        (r"^\W\D\S$", "éé\u{a0}", "éé "),
        (r"^[\w-_]+$", "a-b", "a.b"),
        (r"^[\w-.]+$", "a-b.c", "a/b"),
        (r"^[\d-_]+$", "1-_", "A"),
        (r"^[\W_]+$", "é_", "a"),
        (r"^[^[]+$", "a]", "["),
        (r"^[]a]+$", "]a", "b"),
        (r"^[a&&b~~]+$", "&a~", "c"),
        (r"^[+--]+$", "+,-", "."),
        (r"^[[:alpha:]\d[:^ascii:]]+$", "a1é", "_"),
        (r"^\Qa.b\E+\Q*", "a.bb*", "axb*"),
        (r"^\<a\>\/\_$", "<a>/_", "a"),
        (r"^\101\x41\x{41}\0$", "AAA\0", "AAA0"),
        (r"^{{.*}}$", "{{a}}", "{{\n}}"),
        (r"^a{,2}b{01}c{2$", "a{,2}b{01}c{2", "abcc"),
        (r"\bb\b", "éb", "ab"),
        (r"^a$", "a", "a\n"),
        (r"(?m)^a$", "b\na\n", "b\na\r\n"),
        (r"^(?s:.).$", "\na", "\n\n"),
        (r"^(?i)k(?-i)ä$", "\u{212a}ä", "KÄ"),
        (r"^(?i:[^ä])$", "ö", "Ä"),
        (r"^((?i)a)a$", "Aa", "AA"),
        (r"^[\p{L}]{1,256}$", "größe日本", "a1"),
        (r"^\p{Greek}\pN\PL\p{^Lu}\P{^Lu}\p{Any}$", "α٣-aÄ\n", "α٣-AÄ\n"),
        (r"^[\x{d800}-\x{e000}\p{Zl}]+$", "\u{e000}\u{2028}", "\u{d7ff}"),
        (r"^(?P<a>x)(?<a>y)|^$", "xy", "x"),
    ] {
        let regex = Regex::new(pattern).expect(pattern);
        assert!(regex.is_match(matching), "{pattern} {matching:?}");
        assert!(!regex.is_match(other), "{pattern} {other:?}");
    }
}

#[test]
fn regex_errors_match_go_messages() {
    for (pattern, expected) in [
        ("(a", "missing closing ): `(a`"),
        ("a)", "unexpected ): `a)`"),
        ("x[a", "missing closing ]: `[a`"),
        ("[z-a]", "invalid character class range: `z-a`"),
        ("[[:vowel:]]", "invalid character class range: `[:vowel:]`"),
        (r"\p{Klingon}", r"invalid character class range: `\p{Klingon}`"),
        (r"[a-\d]", r"invalid escape sequence: `\d`"),
        (r"(a)\1", r"invalid escape sequence: `\1`"),
        (r"\u0041", r"invalid escape sequence: `\u`"),
        ("a\\", "trailing backslash at end of expression: ``"),
        ("a|*", "missing argument to repetition operator: `*`"),
        ("a++", "invalid nested repetition operator: `++`"),
        ("a{1001}", "invalid repeat count: `{1001}`"),
        ("a{2,1}", "invalid repeat count: `{2,1}`"),
        ("(a{100}){11}", "invalid repeat count: `{11}`"),
        ("(?=a)", "invalid or unsupported Perl syntax: `(?=`"),
        ("(?x)a", "invalid or unsupported Perl syntax: `(?x`"),
        ("(?P<a-b>c)", "invalid named capture: `(?P<a-b>`"),
    ] {
        assert_eq!(Regex::new(pattern).unwrap_err().to_string(), format!("error parsing regexp: {expected}"));
    }
}

#[test]
fn regex_find_and_replace_preserve_non_ascii_text() {
    for (pattern, text, expected) in [
        (r"\pL+", "日本 größe 1x", &["日本", "größe", "x"][..]),
        ("a*", "baaé", &["", "aa", ""]),
        ("(?U)a+", "aa", &["a", "a"]),
        ("a|ab", "ab", &["a"]),
    ] {
        assert_eq!(Regex::new(pattern).unwrap().find_all(text, usize::MAX), expected, "{pattern}");
    }
    let regex = Regex::new(r"(?P<word>\pL+)=(\d)").unwrap();
    assert_eq!(regex.replace_all("日本=1, é=2!", "${2}:$word"), "1:日本, 2:é!");
}

#[test]
fn unicode_classes_keep_automaton_small() {
    let regex = Regex::new(r"^[\p{L}\p{N}]{1,256}$").unwrap();
    assert!(regex.automaton().unwrap().memory_usage() < 200 * regex.size());
}

#[test]
fn regex_rejects_excessive_size_and_nesting() {
    let nested = |depth| format!("{}a{}", "(".repeat(depth), ")".repeat(depth));
    assert!(Regex::new(&nested(249)).unwrap().is_match("a"));
    for (pattern, cause) in [
        (nested(50_000), "expression nests too deeply"),
        (".{1000}".repeat(101), subexpression::TOO_LARGE),
        (r"\pL".repeat(2000), subexpression::TOO_LARGE),
    ] {
        assert_eq!(Regex::new(&pattern).unwrap_err().cause, cause);
    }
}
