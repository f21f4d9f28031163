//! Validates string formats other than [`names`]: IP addresses, host names, percentages and paths. Each
//! validator returns a list of error messages.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::IpNet;
use kube_api_values::names;
use kube_api_values::names::regex_error;

use crate::labels::ignoring_case;

/// A format validator: returns the error messages for a string.
pub(in crate::kinds) type FormatValidator = fn(&str) -> Vec<String>;

const LABEL_REGEX: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const UNDERSCORE_LABEL_REGEX: &str = "_?[a-z0-9]([-_a-z0-9]*[a-z0-9])?";

/// Parses an IP address. Leading zeros are discouraged, but are accepted and read as decimal for backward
/// compatibility.
pub(in crate::kinds) fn parse_ip(text: &str) -> Option<IpAddr> {
    match text.parse() {
        Ok(address) => Some(address),
        Err(_) => parse_ipv4_with_leading_zeros(text).map(IpAddr::V4),
    }
}

fn parse_ipv4_with_leading_zeros(text: &str) -> Option<Ipv4Addr> {
    let mut parts = text.split('.');
    let mut octets = [0_u8; 4];
    for octet in &mut octets {
        let part = parts.next()?;
        if part.len() > 3 {
            return None;
        }
        *octet = part.parse().ok()?;
    }

    if parts.next().is_some() {
        return None;
    }
    Some(Ipv4Addr::from(octets))
}

/// Whether `address` is an IPv4 address in IPv6 form, such as `::ffff:10.0.0.1`.
pub(super) fn is_ipv4_mapped(address: IpAddr) -> bool {
    address.to_canonical() != address
}

/// Parses a CIDR.
pub(in crate::kinds) fn parse_cidr(text: &str) -> Option<IpNet> {
    let (start, length) = text.split_once('/')?;
    IpNet::new(parse_ip(start)?, length.parse().ok()?).ok()
}

pub(super) fn ip(text: &str) -> Vec<String> {
    error_unless(parse_ip(text).is_some(), "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)")
}

pub(super) fn cidr(text: &str) -> Vec<String> {
    error_unless(
        parse_cidr(text).is_some(),
        "must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)",
    )
}

pub(super) fn error_unless(valid: bool, text: &str) -> Vec<String> {
    if valid { Vec::new() } else { vec![text.to_owned()] }
}

/// Validates a host name whose first label may be the wildcard `*`.
pub(super) fn wildcard_host(text: &str) -> Vec<String> {
    if !text.contains('*') {
        return names::dns1123_subdomain(text);
    }
    if text.strip_prefix("*.").is_some_and(|rest| names::dns1123_subdomain(rest).is_empty()) {
        return Vec::new();
    }
    let message = "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain, which must \
        consist of lower case alphanumeric characters, '-' or '.' and end with an alphanumeric character";
    vec![regex_error(message, &format!("\\*\\.{LABEL_REGEX}(\\.{LABEL_REGEX})*"), &["*.example.com"])]
}

/// Validates a DNS search domain. Labels may contain underscores, and `.` alone means that no other domain is
/// searched.
pub(super) fn search_domain(text: &str) -> Vec<String> {
    let is_root = text == ".";
    let text = text.trim_suffix('.');
    if is_root || text.split('.').all(|label| is_label_with_underscores(label.trim_prefix('_'))) {
        return error_unless(text.len() <= 253, "must be no more than 253 characters");
    }

    let message = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '_', '-' or '.', \
        and must start and end with an alphanumeric character";
    let regex = format!("{UNDERSCORE_LABEL_REGEX}(\\.{UNDERSCORE_LABEL_REGEX})*");
    vec![regex_error(message, &regex, &["example.com"])]
}

/// Whether `label` matches `[a-z0-9]([-_a-z0-9]*[a-z0-9])?`.
pub(super) fn is_label_with_underscores(label: &str) -> bool {
    !label.is_empty()
        && !label.starts_with(['-', '_'])
        && !label.ends_with(['-', '_'])
        && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'))
}

pub(super) fn percent(text: &str) -> Vec<String> {
    let digits = text.strip_suffix('%').unwrap_or_default();
    if !digits.is_empty() && digits.bytes().all(|b| b.is_ascii_digit()) {
        return Vec::new();
    }
    let message = "a valid percent string must be a numeric string followed by an ending '%'";
    vec![regex_error(message, "[0-9]+%", &["1%", "93%"])]
}

pub(super) fn http_header(text: &str) -> Vec<String> {
    if !text.is_empty() && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
        return Vec::new();
    }
    let message = "a valid HTTP header must consist of alphanumeric characters or '-'";
    vec![regex_error(message, "[-A-Za-z0-9]+", &["X-Header-Name"])]
}

pub(super) fn path_segment(text: &str) -> Vec<String> {
    names::path_segment(text, false)
}

pub(super) fn case_insensitive_domain(text: &str) -> Vec<String> {
    ignoring_case(text, names::dns1123_subdomain)
}

pub(super) fn absolute_path(text: &str) -> Vec<String> {
    error_unless(text.starts_with('/'), "must be an absolute path")
}

/// Validates a relative path without `..` components.
pub(super) fn descending_path(text: &str) -> Vec<String> {
    let mut messages = error_unless(!text.starts_with('/'), "must be a relative path");
    messages.extend(no_backsteps(text));
    messages
}

pub(super) fn no_backsteps(text: &str) -> Vec<String> {
    error_unless(!text.split('/').any(|part| part == ".."), "must not contain '..'")
}

/// Validates a file path in a volume that the kubelet populates. Names that start with `..` are reserved for
/// the kubelet's own files.
pub(super) fn volume_file_path(text: &str) -> Vec<String> {
    let mut messages = descending_path(text);
    let reserved = text.starts_with("..") && !text.starts_with("../") && text != "..";
    messages.extend(error_unless(!reserved, "must not start with '..'"));
    messages
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_validators_accept_valid_and_reject_invalid() {
        let cases: [(FormatValidator, &[&str], &[&str]); 8] = [
            (ip, &["10.1.2.3", "010.001.02.3", "::1"], &["10.1.2", "10.1.2.256", "a", "1.2.3.0004"]),
            (cidr, &["10.0.0.0/8", "10.1.2.3/8", "fd00::/64"], &["10.0.0.0", "10.0.0.0/33", "x/8"]),
            (wildcard_host, &["a.b", "*.a.b"], &["*", "a.*.b", "A", "a:80"]),
            (search_domain, &[".", "a.b.", "_tcp.a", "a_b.c"], &["-a", "a..b", "A"]),
            (percent, &["0%", "150%"], &["%", "1", "a%"]),
            (http_header, &["X-Y"], &["", "a b", "a:"]),
            (descending_path, &["a/b", "..a"], &["/a", "a/../b", ".."]),
            (volume_file_path, &["a/b", ".a"], &["..a", "../a", "/a", ".."]),
        ];
        for (format, valid, invalid) in cases {
            assert!(valid.iter().all(|text| format(text).is_empty()), "{valid:?}");
            assert!(invalid.iter().all(|text| format(text).len() == 1), "{invalid:?}");
        }
    }
}
