//! Validates object names, labels and keys, with upstream's error messages.
//!
//! Each function returns one message per error, and none for a valid value. They run on every request, so
//! they are hand-written rather than regex-based. The regexes appear only in the messages.

const DNS1123_LABEL: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const LABEL_KEY: &str = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]";

/// The maximum length of a DNS label, of a label value, and of the name part of a label key.
const MAX_LABEL_BYTES: usize = 63;
/// The maximum length of a DNS subdomain, and of a key of a ConfigMap or Secret.
const MAX_SUBDOMAIN_BYTES: usize = 253;
const MAX_PORT_NAME_BYTES: usize = 15;

/// The format that a kind's object names must have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NameRule {
    /// A DNS subdomain of up to 253 bytes. Used by most kinds.
    Dns1123Subdomain,
    /// A DNS label of up to 63 bytes. Used by namespaces.
    Dns1123Label,
    /// A DNS label of up to 63 bytes that starts with a letter. Used by Services.
    Dns1035Label,
    /// Any valid URL path segment. Used by RBAC kinds.
    PathSegment,
}

impl NameRule {
    /// Returns the validation errors for a name. If `prefix` is true, the name is a `generateName` prefix and
    /// may end in a dash.
    pub fn validate(self, name: &str, prefix: bool) -> Vec<String> {
        let masked = if prefix { mask_trailing_dash(name) } else { None };
        let dns_name = masked.as_deref().unwrap_or(name);
        match self {
            Self::Dns1123Subdomain => dns1123_subdomain(dns_name),
            Self::Dns1123Label => dns1123_label(dns_name),
            Self::Dns1035Label => dns1035_label(dns_name),
            Self::PathSegment => check_addressable(name, path_segment(name, prefix)),
        }
    }
}

/// Replaces the trailing dash of a `generateName` prefix, if it has one, because a random suffix will follow.
/// Upstream replaces the byte before the dash too.
fn mask_trailing_dash(prefix: &str) -> Option<String> {
    let without_dash = prefix.strip_suffix('-')?;
    let kept = without_dash.get(..without_dash.len().checked_sub(1)?)?;
    Some(format!("{kept}a"))
}

/// The maximum length of a name in a URL. Upstream has none; this one lets a fully escaped name fit into a URL.
pub const MAX_PATH_SEGMENT_BYTES: usize = 4096;

/// Adds errors for names that upstream accepts but this server's URLs cannot address. Such an object could
/// never be deleted.
fn check_addressable(name: &str, mut errors: Vec<String>) -> Vec<String> {
    if name.contains(char::is_control) {
        errors.push("may not contain control characters".to_owned());
    }
    check_max_length(name, MAX_PATH_SEGMENT_BYTES, "characters", &mut errors);
    errors
}

/// Formats a regex validation error like upstream: `message (e.g. 'a', or 'b', regex used for validation is '…')`.
pub fn regex_error(message: &str, pattern: &str, examples: &[&str]) -> String {
    if examples.is_empty() {
        return format!("{message} (regex used for validation is '{pattern}')");
    }
    let listed: Vec<String> = examples.iter().map(|e| format!("'{e}', ")).collect();
    format!("{message} (e.g. {}regex used for validation is '{pattern}')", listed.join(" or "))
}

fn check_max_length(name: &str, max: usize, unit: &str, errors: &mut Vec<String>) {
    if name.len() > max {
        errors.push(format!("must be no more than {max} {unit}"));
    }
}

fn is_lower_alphanumeric(b: u8) -> bool {
    b.is_ascii_lowercase() || b.is_ascii_digit()
}

/// Returns whether `text` is non-empty, starts and ends with a byte that satisfies `edge`, and otherwise
/// contains only such bytes and those in `inner`.
fn matches_charset(text: &str, edge: fn(u8) -> bool, inner: &[u8]) -> bool {
    let bytes = text.as_bytes();
    let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else { return false };
    edge(*first) && edge(*last) && bytes.iter().all(|b| edge(*b) || inner.contains(b))
}

fn is_dns1123_subdomain(text: &str) -> bool {
    text.split('.').all(|label| matches_charset(label, is_lower_alphanumeric, b"-"))
}

/// Validates an RFC 1123 label: up to 63 lowercase alphanumerics and dashes.
pub fn dns1123_label(name: &str) -> Vec<String> {
    let mut errors = Vec::new();
    check_max_length(name, MAX_LABEL_BYTES, "characters", &mut errors);
    if matches_charset(name, is_lower_alphanumeric, b"-") {
        return errors;
    }
    errors.push(if is_dns1123_subdomain(name) {
        "must not contain dots".to_owned()
    } else {
        regex_error(
            "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start \
             and end with an alphanumeric character",
            DNS1123_LABEL,
            &["my-name", "123-abc"],
        )
    });
    errors
}

/// Validates an RFC 1123 subdomain: labels joined by dots, up to 253 bytes.
pub fn dns1123_subdomain(name: &str) -> Vec<String> {
    subdomain_errors(name, "characters")
}

/// Upstream words the length limit in characters for a name, but in bytes for a label key's prefix.
fn subdomain_errors(name: &str, unit: &str) -> Vec<String> {
    let mut errors = Vec::new();
    check_max_length(name, MAX_SUBDOMAIN_BYTES, unit, &mut errors);
    if !is_dns1123_subdomain(name) {
        errors.push(regex_error(
            "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must \
             start and end with an alphanumeric character",
            &format!("{DNS1123_LABEL}(\\.{DNS1123_LABEL})*"),
            &["example.com"],
        ));
    }
    errors
}

/// Validates an RFC 1035 label: an RFC 1123 label that starts with a letter.
pub fn dns1035_label(name: &str) -> Vec<String> {
    let mut errors = Vec::new();
    check_max_length(name, MAX_LABEL_BYTES, "characters", &mut errors);
    let starts_with_letter = name.bytes().next().is_some_and(|b| b.is_ascii_lowercase());
    if !starts_with_letter || !matches_charset(name, is_lower_alphanumeric, b"-") {
        errors.push(regex_error(
            "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic \
             character, and end with an alphanumeric character",
            "[a-z]([-a-z0-9]*[a-z0-9])?",
            &["my-name", "abc-123"],
        ));
    }
    errors
}

/// Validates a name that is used as one segment of a URL path.
pub fn path_segment(name: &str, prefix: bool) -> Vec<String> {
    let mut errors = Vec::new();
    if !prefix && matches!(name, "." | "..") {
        return vec![format!("may not be '{name}'")];
    }
    for banned in ["/", "%"] {
        if name.contains(banned) {
            errors.push(format!("may not contain '{banned}'"));
        }
    }
    errors
}

/// Validates a label key, annotation key or finalizer: a name of up to 63 bytes, with an optional `domain/` prefix.
pub fn label_key(key: &str) -> Vec<String> {
    const MESSAGE: &str = "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character";
    let examples = ["MyName", "my.name", "123-abc"];
    let mut errors = Vec::new();
    let name = match key.split_once('/') {
        None => key,
        Some((prefix, name)) if !name.contains('/') => {
            if prefix.is_empty() {
                errors.push("prefix part must be non-empty".to_owned());
            } else {
                errors.extend(subdomain_errors(prefix, "bytes").iter().map(|c| format!("prefix part {c}")));
            }
            name
        }
        Some(_) => {
            let message = regex_error(MESSAGE, LABEL_KEY, &examples);
            return vec![format!(
                "a valid label key {message} with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')"
            )];
        }
    };
    if name.is_empty() {
        errors.push("name part must be non-empty".to_owned());
    } else if name.len() > MAX_LABEL_BYTES {
        errors.push(format!("name part must be no more than {MAX_LABEL_BYTES} bytes"));
    }
    if !matches_charset(name, |b| b.is_ascii_alphanumeric(), b"-_.") {
        errors.push(format!("name part {}", regex_error(MESSAGE, LABEL_KEY, &examples)));
    }
    errors
}

/// Validates a label value, which may be empty and has at most 63 bytes.
pub fn label_value(value: &str) -> Vec<String> {
    let mut errors = Vec::new();
    check_max_length(value, MAX_LABEL_BYTES, "bytes", &mut errors);
    if !value.is_empty() && !matches_charset(value, |b| b.is_ascii_alphanumeric(), b"-_.") {
        errors.push(regex_error(
            "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must \
             start and end with an alphanumeric character",
            &format!("({LABEL_KEY})?"),
            &["MyValue", "my_value", "12345"],
        ));
    }
    errors
}

/// Validates a key of a ConfigMap or Secret.
pub fn config_key(key: &str) -> Vec<String> {
    let mut errors = Vec::new();
    check_max_length(key, MAX_SUBDOMAIN_BYTES, "characters", &mut errors);
    if key.is_empty() || !key.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b)) {
        errors.push(regex_error(
            "a valid config key must consist of alphanumeric characters, '-', '_' or '.'",
            "[-._a-zA-Z0-9]+",
            &["key.name", "KEY_NAME", "key-name"],
        ));
    }
    match key {
        "." => errors.push("must not be '.'".to_owned()),
        ".." => errors.push("must not be '..'".to_owned()),
        _ if key.starts_with("..") => errors.push("must not start with '..'".to_owned()),
        _ => {}
    }
    errors
}

/// Validates an environment variable name: printable ASCII without `=`.
pub fn env_name(name: &str) -> Vec<String> {
    let mut errors = Vec::new();
    if name.is_empty() {
        errors.push("environment variable name must be non-empty".to_owned());
    }
    if !name.bytes().all(|b| (b.is_ascii_graphic() || b == b' ') && b != b'=') {
        errors.push(
            "a valid environment variable name must consist only of printable ASCII characters other than '='"
                .to_owned(),
        );
    }
    errors
}

/// Validates a port name: up to 15 lowercase alphanumerics and dashes, with at least one letter.
pub fn port_name(name: &str) -> Vec<String> {
    let mut errors = Vec::new();
    check_max_length(name, MAX_PORT_NAME_BYTES, "characters", &mut errors);

    let mut add_error = |text: &str| errors.push(text.to_owned());
    if name.is_empty() || !name.bytes().all(|b| is_lower_alphanumeric(b) || b == b'-') {
        add_error("must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-)");
    }
    if !name.bytes().any(|b| b.is_ascii_lowercase()) {
        add_error("must contain at least one letter (a-z)");
    }
    if name.contains("--") {
        add_error("must not contain consecutive hyphens");
    }
    if name.starts_with('-') || name.ends_with('-') {
        add_error("must not begin or end with a hyphen");
    }
    errors
}

/// Validates a port number, which must be between 1 and 65535.
pub fn port_number(port: i64) -> Vec<String> {
    if (1..=65535).contains(&port) {
        Vec::new()
    } else {
        vec!["must be between 1 and 65535, inclusive".to_owned()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_key_errors_match_upstream() {
        for good in ["cpu", "example.com/gpu", "A.b_c-1", "a-b.c1/x", &"x".repeat(63)] {
            assert_eq!(label_key(good), [""; 0], "{good}");
        }
        for (bad, reason) in [
            ("", "name part must be non-empty"),
            ("-a", "name part must consist of alphanumeric characters"),
            ("a_", "name part must consist of"),
            ("a/b/c", "a valid label key must consist of alphanumeric characters"),
            ("/b", "prefix part must be non-empty"),
            ("Example.com/b", "prefix part a lowercase RFC 1123 subdomain must consist of lower case"),
            ("a..b/c", "prefix part a lowercase RFC 1123 subdomain"),
            (&"x".repeat(64), "name part must be no more than 63 bytes"),
            (&format!("{}/a", "x".repeat(254)), "prefix part must be no more than 253 bytes"),
        ] {
            assert!(label_key(bad)[0].starts_with(reason), "{bad}: {:?}", label_key(bad));
        }
    }

    #[test]
    fn dns_name_length_errors_count_characters() {
        assert_eq!(dns1123_label(&"x".repeat(64)), ["must be no more than 63 characters"]);
        assert_eq!(dns1123_subdomain(&"x".repeat(254)), ["must be no more than 253 characters"]);
    }

    #[test]
    fn name_prefix_masks_trailing_dash_like_upstream() {
        for (prefix, valid) in [("a-", true), ("a_-", true), ("-", false), ("_a-", false), ("é-", false)] {
            assert_eq!(NameRule::Dns1123Label.validate(prefix, true).is_empty(), valid, "{prefix}");
        }
    }
}
