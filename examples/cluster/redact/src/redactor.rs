//! Finds secrets in text, by their value and by their form.

use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use regex::{Captures, Regex};
use serde_json::Value;

/// The text that replaces a secret.
pub const REDACTED: &str = "<redacted>";
/// The lengths of known secrets that are searched for. Shorter ones can be guessed in a moment and are all over a log,
/// and longer ones are recognized by their form.
const KNOWN_LENGTHS: std::ops::RangeInclusive<usize> = 3..=4096;
/// A shorter secret, such as a PIN, counts only as a whole word, since it is part of many others.
const MIN_SUBSTRING_LENGTH: usize = 6;
/// Settings that are stored beside secrets, and without which a log makes no sense.
const COMMON_VALUES: [&str; 12] =
    ["true", "false", "yes", "off", "null", "none", "trace", "debug", "info", "warn", "error", "fatal"];
/// A colour or an escaped character at the end of a text. It ends in a letter or digit, but is no part of a word.
const TRAILING_ESCAPE: &str = r"(?:\x1b\[[0-9;]*m|\\[nrt]|%[0-9A-Fa-f]{2})\z";

/// A name that suggests a credential, with its separator, followed by the value up to a quote or the end of the line.
const ASSIGNMENT: &str = concat!(
    "(?<prefix>",
    // The name.
    r"(?i-u:(?:password|passwd|passphrase|secret|token|credentials?|authorization|auth|[_-]key|apikey|signature))",
    // The separator, and the quotes around it, which may be escaped.
    r#"\\?["']?[ \t]*[:=][ \t]*(?:\\?["'])?"#,
    // The scheme of an `Authorization` header.
    r"(?:(?i-u:bearer|basic) )?",
    ")",
    r#"(?<value>[^"'\\\s{\[][^"'\\\n]*)"#,
);

/// The forms of credentials. The group `prefix`, where there is one, is not redacted.
const FORMS: [&str; 7] = [
    // A PEM block, also one that a log has cut off or spread over several entries.
    r"(?s)-----BEGIN [A-Z0-9 ]*KEY-----(?:.*?-----END [A-Z0-9 ]*KEY-----|[^\n]*)",
    // Audit entries may hold whole objects.
    r"(?m)^.*audit\.k8s\.io/v1.*$",
    // The user and the password in a URL.
    r"(?<prefix>://)[^/\s]*@",
    // The value of an `Authorization` header.
    r"(?<prefix>(?i-u:bearer|basic) )[A-Za-z0-9._~+/=-]{8,}",
    // A bootstrap token, a JSON Web Token, and an AWS access key ID.
    r"\b[a-z0-9]{6}\.[a-z0-9]{16}\b|eyJ[A-Za-z0-9_.-]{16,}|\bA[KS]IA[A-Z0-9]{16}\b",
    // Keys in hexadecimal or base64. A slash counts only in a longer run, so that paths stay readable.
    r"[A-Za-z0-9+/]{60,}=*|[A-Za-z0-9+/]{22,}=+",
    r"[A-Za-z0-9+]{32,}=*",
];

static ASSIGNMENT_REGEX: LazyLock<Regex> = LazyLock::new(|| compile(ASSIGNMENT));
static TRAILING_ESCAPE_REGEX: LazyLock<Regex> = LazyLock::new(|| compile(TRAILING_ESCAPE));
static FORM_REGEXES: LazyLock<[Regex; 7]> = LazyLock::new(|| FORMS.map(compile));

/// Replaces known secrets, and text that has the form of a credential.
#[derive(Default)]
pub struct Redactor {
    known: BTreeSet<String>,
    known_bytes: usize,
}

impl Redactor {
    /// Remembers a secret.
    pub fn learn(&mut self, secret: &str) {
        let secret = secret.trim();
        let is_common = COMMON_VALUES.iter().any(|common| secret.eq_ignore_ascii_case(common));
        if KNOWN_LENGTHS.contains(&secret.len()) && !is_common && self.known.insert(secret.to_owned()) {
            self.known_bytes += size_of::<String>() + secret.len();
        }
    }

    /// Returns about how many bytes the remembered secrets take.
    pub fn memory_size(&self) -> usize {
        self.known_bytes
    }

    /// Remembers a part of a secret, unless it is short: a line such as `end`, or a word of a comment.
    fn learn_part(&mut self, part: &str) {
        if part.trim().len() >= MIN_SUBSTRING_LENGTH {
            self.learn(part);
        }
    }

    /// Remembers the values that a configuration assigns to names such as `token` and `password`.
    pub fn learn_from(&mut self, configuration: &str) {
        for found in assignments(configuration) {
            let value = &found["value"];
            self.learn(value);
            // The value may be followed by a comment, or by other entries of a flow mapping.
            let mut words = value.split([' ', ',', '}', ']']);
            self.learn(words.next().unwrap_or_default());
            for word in words {
                self.learn_part(word);
            }
        }
    }

    /// Remembers the values of a Secret, given its `data` field.
    pub fn learn_secret_data(&mut self, data: &Value) {
        let Some(data) = data.as_object() else { return };
        for encoded in data.values().filter_map(Value::as_str) {
            let plain = String::from_utf8_lossy_owned(STANDARD.decode(encoded).unwrap_or_default());
            self.learn(encoded);

            // A key is recognized by its form, and the lines of all keys would slow down the search.
            if plain.starts_with("-----BEGIN ") {
                continue;
            }

            // A program may log only a part of a file, or put a prefix before each line.
            self.learn(&plain);
            self.learn_from(&plain);
            for line in plain.lines() {
                self.learn_part(line);
            }
        }
    }

    /// Returns `text` with [`REDACTED`] in the place of each secret.
    pub fn redact(&self, text: &str) -> String {
        // All are found before any is replaced, because replacing one could hide the rest of another that overlaps it.
        let mut secrets = find_by_form(text);
        for secret in self.known_in(text) {
            for (at, _) in text.match_indices(secret.as_str()) {
                if secret.len() >= MIN_SUBSTRING_LENGTH || is_word(text, at, secret) {
                    secrets.push(at..at + secret.len());
                }
            }
        }
        secrets.sort_by_key(|secret| secret.start);

        let mut redacted = String::new();
        let mut done = 0;
        for secret in secrets {
            // A secret that overlaps the previous one only extends its replacement.
            if secret.start >= done {
                redacted.push_str(&text[done..secret.start]);
                redacted.push_str(REDACTED);
            }
            done = done.max(secret.end);
        }
        redacted + &text[done..]
    }

    /// Returns the remembered secrets that occur in `text`.
    fn known_in(&self, text: &str) -> Vec<&String> {
        /// With more secrets, an index of the text is cheaper than a search for each.
        const MAX_SEARCHES: usize = 500;

        let mut candidates: Vec<&String> = self.known.iter().collect();
        if candidates.len() > MAX_SEARCHES {
            let index: HashSet<&[u8; 8]> = text.as_bytes().array_windows().collect();
            candidates.retain(|secret| secret.as_bytes().array_windows().all(|part| index.contains(&part)));
        }
        candidates.retain(|secret| text.contains(secret.as_str()));
        candidates
    }
}

impl fmt::Debug for Redactor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Redactor").finish_non_exhaustive()
    }
}

fn compile(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the patterns of this file are valid")
}

/// Returns the byte ranges of `text` that have the form of a credential.
fn find_by_form(text: &str) -> Vec<std::ops::Range<usize>> {
    let forms = FORM_REGEXES.iter().flat_map(|form| form.captures_iter(text));
    let assigned = assignments(text).filter(|found| !is_file_error(text, found));

    forms.chain(assigned).filter_map(|found| secret_range(&found)).collect()
}

/// Returns the range of a match without its `prefix` group.
fn secret_range(found: &Captures<'_>) -> Option<std::ops::Range<usize>> {
    let whole = found.get(0)?;
    let start = found.name("prefix").map_or(whole.start(), |prefix| prefix.end());
    Some(start..whole.end())
}

/// Whether the `part` of `text` at that offset has no letter or digit next to it.
fn is_word(text: &str, at: usize, part: &str) -> bool {
    let before = &text[..at];
    let after = &text[at + part.len()..];
    let is_joined = |c: char| c.is_ascii_alphanumeric();
    !after.starts_with(is_joined) && (!before.ends_with(is_joined) || TRAILING_ESCAPE_REGEX.is_match(before))
}

/// Also searches within each value, because an unquoted value may run into the name of the next assignment.
fn assignments(text: &str) -> impl Iterator<Item = Captures<'_>> {
    std::iter::successors(ASSIGNMENT_REGEX.captures(text), move |found| {
        ASSIGNMENT_REGEX.captures_at(text, found.name("value")?.start())
    })
}

/// Whether what looks like an assignment is an error about a file, as in `open /run/token: permission denied`.
fn is_file_error(text: &str, assignment: &Captures<'_>) -> bool {
    let Some(name) = assignment.name("prefix") else { return false };
    let Some(before) = text[..name.end()].strip_suffix(": ") else { return false };
    before.rsplit(char::is_whitespace).next().is_some_and(|word| word.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_redacted_by_their_form() {
        let redactor = Redactor::default();
        for line in [
            "password: hidden",
            r#"token=a password="hidden""#,
            r#"{"clientSecret":"a hidden b","n":1}"#,
            r#"body=\"token\": \"hidden\""#,
            "AWS_SECRET_ACCESS_KEY=hidden",
            "Authorization: Bearer hidden",
            "https://user:hidden@example.test/a",
            "joining with hidden.0123456789abcdef",
            "eyJhbGciOiJSUzI1NiJ9.hidden.c2ln",
            "-----BEGIN EC PRIVATE KEY-----\nF hidden\nF -----END EC PRIVATE KEY-----",
            "key 0123456789hidden0123456789abcdef0123",
            r#"{"apiVersion":"audit.k8s.io/v1","data":"hidden"}"#,
        ] {
            let redacted = redactor.redact(line);
            assert!(!redacted.contains("hidden") && redacted.contains(REDACTED), "{redacted}");
        }
        let ordinary = "WARN failed to write /var/lib/kube/store/00000001.log node=\"one\" error=no space";
        assert_eq!(redactor.redact(ordinary), ordinary);
    }

    #[test]
    fn secrets_of_configuration_are_redacted_anywhere() {
        let mut redactor = Redactor::default();
        redactor.learn_from(
            "node-name: visible\nconfigs: {a: {auth: {password: \"correct horse\"}}}\ntoken: hunter22",
        );
        assert_eq!(redactor.redact("visible correct horse, hunter22"), "visible <redacted>, <redacted>");
    }

    #[test]
    fn known_secret_that_partly_has_form_of_credential_is_redacted_whole() {
        for secret in ["first'second", "first!0123456789abcdef0123456789abcdef!last"] {
            let mut redactor = Redactor::default();
            redactor.learn(secret);
            let redacted = redactor.redact(&format!("password={secret}\nsent {secret} twice"));
            assert_eq!(redacted, "password=<redacted>\nsent <redacted> twice");
        }
    }

    #[test]
    fn parts_of_file_in_secret_are_redacted() {
        let encoded = STANDARD.encode("first line\npassword: hunter22\n");
        let mut redactor = Redactor::default();
        redactor.learn_secret_data(&serde_json::json!({"config": encoded}));

        let redacted = redactor.redact(&format!("1 first line, 2 hunter22, 3 {encoded}"));
        assert_eq!(redacted, "1 <redacted>, 2 <redacted>, 3 <redacted>");
    }

    #[test]
    fn short_secret_is_redacted_as_a_whole_word() {
        let values = ["4821\n", "1", "no", "True", "error", "begin\nend\n", "password: abc # the old one"];
        let mut redactor = Redactor::default();
        redactor.learn_secret_data(&Value::from_iter(values.map(|value| (value, STANDARD.encode(value)))));

        for line in ["4821", "pin=4821.", "pin_4821", "\x1b[1m4821\x1b[0m", r#""a\n4821""#, "pin%3D4821"] {
            assert_eq!(redactor.redact(line), line.replace("4821", REDACTED));
        }
        assert_eq!(redactor.redact("sent abc"), "sent <redacted>");

        let ordinary = "error 1: no True end of the old 48210 a4821f abcd";
        assert_eq!(redactor.redact(ordinary), ordinary);
    }

    #[test]
    fn error_about_token_file_is_not_redacted() {
        let error = "open /run/secrets/token: permission denied";
        assert_eq!(Redactor::default().redact(error), error);
        assert_eq!(Redactor::default().redact("GET /a?token=hidden"), "GET /a?token=<redacted>");
    }

    #[test]
    fn secrets_are_redacted_among_many() {
        let mut redactor = Redactor::default();
        redactor.learn("4821");
        for number in 1000..2000 {
            redactor.learn(&format!("hunter-{number}"));
        }
        assert_eq!(redactor.redact("4821 hunter-1500 hunter-2500"), "<redacted> <redacted> hunter-2500");
    }
}
