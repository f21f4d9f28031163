//! Validates OpenAPI string formats. Formats that upstream does not recognize are not checked.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::LazyLock;

use kube_api_values::base64;
use kube_api_values::names;
use kube_api_values::regexp::Regex;

/// The formats that are validated by a regular expression.
const REGEX_FORMATS: &[(&str, &str)] = &[
    ("bsonobjectid", "^[0-9a-fA-F]{24}$"),
    (
        "creditcard",
        r"^(?:4[0-9]{12}(?:[0-9]{3})?|5[1-5][0-9]{14}|6(?:011|5[0-9][0-9])[0-9]{12}|3[47][0-9]{13}|3(?:0[0-5]|[68][0-9])[0-9]{11}|(?:2131|1800|35[0-9]{3})[0-9]{11})$",
    ),
    (
        "duration",
        r"(?i)[0-9]\s*(ns|nano\w*|us|µs|micro\w*|ms|milli\w*|s|sec\w*|m|min\w*|h|hr|hour\w*|d|day\w*|w|wk|week\w*)($|[^a-zµ])|^[-+]?0$",
    ),
    ("email", r#"^([^<>@,;:\\"\s]+|"[^"]+")@[^<>@,;:\\"\s]+$|^.*<[^<>@\s]+@[^<>@\s]+>$"#),
    ("hexcolor", "^#?([0-9a-fA-F]{3}|[0-9a-fA-F]{6})$"),
    ("mac", "^([0-9a-fA-F]{2}([:-][0-9a-fA-F]{2}){5,7}|([0-9a-fA-F]{4}[.]){2,3}[0-9a-fA-F]{4})$"),
    (
        "rgbcolor",
        r"^rgb\(\s*([0-9]|[1-9][0-9]|1[0-9]{2}|2[0-4][0-9]|25[0-5])\s*,\s*([0-9]|[1-9][0-9]|1[0-9]{2}|2[0-4][0-9]|25[0-5])\s*,\s*([0-9]|[1-9][0-9]|1[0-9]{2}|2[0-4][0-9]|25[0-5])\s*\)$",
    ),
    ("ssn", "^[0-9]{3}[- ]?[0-9]{2}[- ]?[0-9]{4}$"),
    ("uuid", "(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{4}-?[0-9a-f]{12}$"),
    ("uuid3", "(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?3[0-9a-f]{3}-?[0-9a-f]{4}-?[0-9a-f]{12}$"),
    ("uuid4", "(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?4[0-9a-f]{3}-?[89ab][0-9a-f]{3}-?[0-9a-f]{12}$"),
    ("uuid5", "(?i)^[0-9a-f]{8}-?[0-9a-f]{4}-?5[0-9a-f]{3}-?[89ab][0-9a-f]{3}-?[0-9a-f]{12}$"),
];

/// The formats that [`is_valid`] checks in code. The empty name is that of a schema without a format.
const OTHER_FORMATS: [&str; 15] = [
    "byte",
    "cidr",
    "date",
    "datetime",
    "hostname",
    "ipv4",
    "ipv6",
    "isbn",
    "isbn10",
    "isbn13",
    "k8slongname",
    "k8sshortname",
    "password",
    "uri",
    "",
];

/// Normalizes a format name by removing dashes, which are insignificant.
fn normalize_name(format: &str) -> String {
    format.replace('-', "")
}

/// Whether `format` is a recognized string format.
pub(in crate::crd) fn is_known(format: &str) -> bool {
    let format = normalize_name(format);
    OTHER_FORMATS.contains(&format.as_str()) || REGEX_FORMATS.iter().any(|(name, _)| *name == format)
}

/// Whether `text` matches the pattern of `format`. A format without one accepts any string.
fn matches_regex_format(format: &str, text: &str) -> bool {
    static COMPILED: LazyLock<Vec<(&str, Regex)>> = LazyLock::new(|| {
        REGEX_FORMATS
            .iter()
            .map(|(name, pattern)| (*name, Regex::new(pattern).expect("the patterns are valid constants")))
            .collect()
    });
    let entry = COMPILED.iter().find(|(name, _)| *name == format);
    entry.is_none_or(|(_, regex)| regex.is_match(text))
}

/// Removes the dashes and spaces that group the digits of an ISBN or a credit card number.
fn without_separators(text: &str) -> String {
    text.replace(['-', ' '], "")
}

/// Whether `text` is valid in `format`. Any string is valid in an unrecognized format.
pub(super) fn is_valid(format: &str, text: &str) -> bool {
    match normalize_name(format).as_str() {
        "" | "password" => true,
        "byte" => !text.is_empty() && !text.contains(['\r', '\n']) && base64::decode(text).is_ok(),
        "cidr" => text.split_once('/').is_some_and(|(address, length)| is_cidr(address, length)),
        // jiff also accepts shorter forms, and a time after the date.
        "date" => text.len() == "yyyy-mm-dd".len() && text.parse::<jiff::civil::Date>().is_ok(),
        "datetime" => is_date_time(text),
        "ipv4" => text.contains('.') && parse_ip_lenient(text).is_some(),
        "ipv6" => text.parse::<Ipv6Addr>().is_ok(),
        "isbn" => {
            let digits = without_separators(text);
            is_isbn10(&digits) || is_isbn13(&digits)
        }
        "isbn10" => is_isbn10(&without_separators(text)),
        "isbn13" => is_isbn13(&without_separators(text)),
        "k8slongname" => names::dns1123_subdomain(text).is_empty(),
        "k8sshortname" => names::dns1123_label(text).is_empty(),
        "uri" => text.starts_with('/') || text.parse::<http::Uri>().is_ok_and(|uri| uri.scheme().is_some()),
        "hostname" => is_hostname(text),
        "creditcard" => matches_regex_format("creditcard", &without_separators(text)),
        other => matches_regex_format(other, text),
    }
}

/// Parses an IP address, allowing leading zeros in IPv4 octets.
fn parse_ip_lenient(text: &str) -> Option<IpAddr> {
    let octets: Option<Vec<u8>> = text.split('.').map(parse_octet).collect();
    match octets.as_deref() {
        Some(&[a, b, c, d]) => Some(IpAddr::from([a, b, c, d])),
        _ => text.parse().ok(),
    }
}

fn parse_octet(text: &str) -> Option<u8> {
    // Rust's integer parser accepts a sign.
    if text.starts_with('+') {
        return None;
    }
    text.parse().ok()
}

fn is_cidr(address: &str, prefix_length: &str) -> bool {
    let Some(address) = parse_ip_lenient(address) else { return false };
    let address_bits = if address.is_ipv4() { 32 } else { 128 };
    prefix_length.parse::<u8>().is_ok_and(|length| length <= address_bits)
}

/// Whether `text` is a host name: labels of letters, digits, non-ASCII symbols and dashes. If there are
/// several labels, the last has only letters.
fn is_hostname(text: &str) -> bool {
    const MAX_HOSTNAME_BYTES: usize = 255;

    if text.len() > MAX_HOSTNAME_BYTES || !text.split('.').all(is_hostname_label) {
        return false;
    }
    match text.rsplit_once('.') {
        Some((_, top_level)) => top_level.len() >= 2 && top_level.chars().all(char::is_alphabetic),
        None => true,
    }
}

fn is_hostname_label(label: &str) -> bool {
    const MAX_LABEL_BYTES: usize = 63;

    label.len() <= MAX_LABEL_BYTES
        && label.starts_with(is_hostname_char)
        && label.ends_with(is_hostname_char)
        && label.chars().all(|c| c == '-' || is_hostname_char(c))
}

fn is_hostname_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || (!c.is_ascii() && !c.is_whitespace())
}

/// Whether `text` is a date and time with a time zone.
fn is_date_time(text: &str) -> bool {
    let text = text.to_ascii_uppercase();
    text.contains('T') && text.parse::<jiff::Timestamp>().is_ok()
}

/// Whether there are ten digits whose sum, weighted by position, is a multiple of 11.
fn is_isbn10(digits: &str) -> bool {
    if digits.len() != 10 {
        return false;
    }

    let mut sum: u32 = 0;
    for (position, c) in (1..).zip(digits.chars()) {
        let digit = match c.to_digit(10) {
            Some(digit) => digit,
            // The check digit can be 10, which is written as `X`.
            None if c == 'X' && position == 10 => 10,
            None => return false,
        };
        sum += position * digit;
    }
    sum.is_multiple_of(11)
}

/// Whether there are 13 digits whose sum, weighted alternately by 1 and 3, is a multiple of 10.
fn is_isbn13(digits: &str) -> bool {
    if digits.len() != 13 {
        return false;
    }

    let mut sum: u32 = 0;
    for (weight, c) in [1, 3].into_iter().cycle().zip(digits.chars()) {
        let Some(digit) = c.to_digit(10) else { return false };
        sum += weight * digit;
    }
    sum.is_multiple_of(10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn string_formats_accept_valid_and_reject_invalid() {
        for (format, valid, invalid) in [
            ("date-time", "2024-01-02T03:04:05.1Z", "2024-01-02"),
            ("date", "2024-01-02", "2024-13-02"),
            ("duration", "1h30m", "soon"),
            ("duration", "5 min", ""),
            ("ipv4", "10.0.0.1", "10.0.0"),
            ("ipv6", "fd00::1", "10.0.0.1"),
            ("cidr", "10.0.0.0/8", "10.0.0.0/33"),
            ("uri", "https://a.b/c", "a b"),
            ("email", "a@b.c", "a"),
            ("hostname", "a-b.example.com", "-a"),
            ("mac", "00:11:22:33:44:55", "00:11"),
            ("uuid", "123e4567-e89b-12d3-a456-426614174000", "123"),
            ("byte", "aGk=", "a"),
            ("isbn", "0321751043", "0321751044"),
            ("isbn", "978-0321751041", "978"),
            ("hexcolor", "#FFF", "#GGG"),
            ("k8s-short-name", "a-b", "A"),
            ("int-or-string", "anything", ""),
        ] {
            assert!(is_valid(format, valid), "{format} {valid}");
            assert_eq!(is_valid(format, invalid), !is_known(format), "{format} {invalid}");
        }
        for (name, pattern) in REGEX_FORMATS {
            assert!(Regex::new(pattern).is_ok(), "{name}");
        }
    }
}
