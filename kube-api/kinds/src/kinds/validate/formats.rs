//! What texts may look like beyond [`names`]: addresses, host names, percentages. One complaint per text in the list.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use kube_api_schema::names;
use kube_api_schema::names::pattern_complaint;

/// What is wrong with a text.
pub(in crate::kinds) type Format = fn(&str) -> Vec<String>;

const LABEL: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const UNDERSCORED: &str = "_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?";

/// An IP address. Leading zeros are read as decimals, as they always were, though they are frowned upon.
pub(in crate::kinds) fn address(text: &str) -> Option<IpAddr> {
    text.parse().ok().or_else(|| {
        let mut parts = text.split('.');
        let mut part = || parts.next().filter(|part| part.len() <= 3)?.parse::<u8>().ok();
        let address = Ipv4Addr::new(part()?, part()?, part()?, part()?);
        parts.next().is_none().then_some(address.into())
    })
}

/// An address and the length of its prefix.
pub(in crate::kinds) fn range(text: &str) -> Option<IpNet> {
    let (start, length) = text.split_once('/')?;
    IpNet::new(address(start)?, length.parse().ok()?).ok()
}

pub(super) fn ip(text: &str) -> Vec<String> {
    complaint(address(text).is_some(), "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)")
}

pub(super) fn cidr(text: &str) -> Vec<String> {
    complaint(range(text).is_some(), "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)")
}

pub(super) fn complaint(right: bool, text: &str) -> Vec<String> {
    if right { Vec::new() } else { vec![text.to_owned()] }
}

/// A host name, in which the first label may be `*`.
pub(super) fn host(text: &str) -> Vec<String> {
    if !text.contains('*') {
        return names::dns1123_subdomain(text);
    }
    if text.strip_prefix("*.").is_some_and(|rest| names::dns1123_subdomain(rest).is_empty()) {
        return Vec::new();
    }
    let message = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must \
        consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character";
    vec![pattern_complaint(message, &format!("\\*\\.{LABEL}(\\.{LABEL})*"), &["*.example.com"])]
}

/// A domain that names are searched in, in which labels may have underscores; `.` alone searches nowhere else.
pub(super) fn search_domain(text: &str) -> Vec<String> {
    let (is_root, text) = (text == ".", text.strip_suffix('.').unwrap_or(text));
    let label = |label: &str| {
        let label = label.strip_prefix('_').unwrap_or(label);
        let inner = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-' || b == b'_';
        !label.is_empty()
            && !label.starts_with(['-', '_'])
            && !label.ends_with(['-', '_'])
            && label.bytes().all(inner)
    };
    if is_root || text.split('.').all(label) {
        return complaint(text.len() <= 253, "must be no more than 253 bytes");
    }
    let message = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', \
        and must start and end with an alphanumeric character";
    vec![pattern_complaint(message, &format!("{UNDERSCORED}(\\.{UNDERSCORED})*"), &["example.com"])]
}

pub(super) fn percent(text: &str) -> Vec<String> {
    let digits = text.strip_suffix('%').unwrap_or_default();
    if !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit()) {
        return Vec::new();
    }
    let message = "a valid percent string must be a numeric string followed by an ending '%'";
    vec![pattern_complaint(message, "[0-9]+%", &["1%", "93%"])]
}

pub(super) fn http_header(text: &str) -> Vec<String> {
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
        return Vec::new();
    }
    let message = "a valid HTTP header must consist of alphanumeric characters or '-'";
    vec![pattern_complaint(message, "[-A-Za-z0-9]+", &["X-Header-Name"])]
}

pub(super) fn path_segment(text: &str) -> Vec<String> {
    names::path_segment(text, false)
}

/// A qualified name in which the case does not matter.
pub(in crate::kinds) fn caseless_name(text: &str) -> Vec<String> {
    caseless(text, names::label_key)
}

pub(super) fn caseless_domain(text: &str) -> Vec<String> {
    caseless(text, names::dns1123_subdomain)
}

fn caseless(text: &str, format: Format) -> Vec<String> {
    if text.contains(char::is_uppercase) { format(&text.to_lowercase()) } else { format(text) }
}

/// A relative path that never leads upwards.
pub(super) fn descending(text: &str) -> Vec<String> {
    let mut complaints = complaint(!text.starts_with('/'), "must be a relative path");
    complaints.extend(no_backsteps(text));
    complaints
}

pub(super) fn no_backsteps(text: &str) -> Vec<String> {
    complaint(!text.split('/').any(|part| part == ".."), "must not contain '..'")
}

/// The path of a file in a volume that the node agent fills; it keeps its own files under names with two dots.
pub(super) fn file(text: &str) -> Vec<String> {
    let mut complaints = descending(text);
    let reserved = text.starts_with("..") && !text.starts_with("../") && text != "..";
    complaints.extend(complaint(!reserved, "must not start with '..'"));
    complaints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_are_right_or_wrong() {
        let cases: [(Format, &[&str], &[&str]); 8] = [
            (ip, &["10.1.2.3", "010.001.02.3", "::1"], &["10.1.2", "10.1.2.256", "a", "1.2.3.0004"]),
            (cidr, &["10.0.0.0/8", "10.1.2.3/8", "fd00::/64"], &["10.0.0.0", "10.0.0.0/33", "x/8"]),
            (host, &["a.b", "*.a.b"], &["*", "a.*.b", "A", "a:80"]),
            (search_domain, &[".", "a.b.", "_tcp.a", "a_b.c"], &["-a", "a..b", "A"]),
            (percent, &["0%", "150%"], &["%", "1", "a%"]),
            (http_header, &["X-Y"], &["", "a b", "a:"]),
            (descending, &["a/b", "..a"], &["/a", "a/../b", ".."]),
            (file, &["a/b", ".a"], &["..a", "../a", "/a", ".."]),
        ];
        for (format, right, wrong) in cases {
            assert!(right.iter().all(|text| format(text).is_empty()), "{right:?}");
            assert!(wrong.iter().all(|text| format(text).len() == 1), "{wrong:?}");
        }
    }
}
