//! The named string formats of the CEL `format` library, and their validation.

use crate::url::Url;

const DNS1123_LABEL_REGEX: &str = "[a-z0-9]([-a-z0-9]*[a-z0-9])?";
const QUALIFIED_NAME_REGEX: &str = "([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]";

/// A named string format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NamedFormat {
    Dns1123Label,
    Dns1123Subdomain,
    Dns1035Label,
    QualifiedName,
    Dns1123LabelPrefix,
    Dns1123SubdomainPrefix,
    Dns1035LabelPrefix,
    LabelValue,
    Uri,
    Uuid,
    Byte,
    Date,
    Datetime,
}

impl NamedFormat {
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Some(match name {
            "dns1123Label" => Self::Dns1123Label,
            "dns1123Subdomain" => Self::Dns1123Subdomain,
            "dns1035Label" => Self::Dns1035Label,
            "qualifiedName" => Self::QualifiedName,
            "dns1123LabelPrefix" => Self::Dns1123LabelPrefix,
            "dns1123SubdomainPrefix" => Self::Dns1123SubdomainPrefix,
            "dns1035LabelPrefix" => Self::Dns1035LabelPrefix,
            "labelValue" => Self::LabelValue,
            "uri" => Self::Uri,
            "uuid" => Self::Uuid,
            "byte" => Self::Byte,
            "date" => Self::Date,
            "datetime" => Self::Datetime,
            _ => return None,
        })
    }

    /// Returns the validation errors for `text`; empty if it matches this format.
    pub(crate) fn validate(self, text: &str) -> Vec<String> {
        let unless = |valid: bool, message: &str| {
            if valid { Vec::new() } else { vec![message.to_owned()] }
        };
        match self {
            Self::Dns1123Label => validate_dns1123_label(text),
            Self::Dns1123Subdomain => validate_dns1123_subdomain(text),
            Self::Dns1035Label => validate_dns1035_label(text),
            Self::Dns1123LabelPrefix => validate_dns1123_label(&mask_trailing_dash(text)),
            Self::Dns1123SubdomainPrefix => validate_dns1123_subdomain(&mask_trailing_dash(text)),
            Self::Dns1035LabelPrefix => validate_dns1035_label(&mask_trailing_dash(text)),
            Self::QualifiedName => validate_qualified_name(text),
            Self::LabelValue => validate_label_value(text),
            Self::Uri => Url::validate_request_uri(text).err().into_iter().collect(),
            Self::Uuid => unless(is_uuid(text), "does not match the UUID format"),
            Self::Byte => unless(is_base64(text), "invalid base64"),
            Self::Date => {
                unless(text.parse::<jiff::civil::Date>().is_ok() && text.len() == 10, "invalid date")
            }
            Self::Datetime => unless(is_datetime(text), "invalid datetime"),
        }
    }
}

/// Masks the trailing dash of a name prefix, like upstream's `maskTrailingDash`, because a suffix will be appended.
fn mask_trailing_dash(prefix: &str) -> String {
    match prefix.len() {
        length @ 2.. if prefix.ends_with('-') => {
            format!("{}a", prefix.get(..length - 2).unwrap_or(prefix))
        }
        _ => prefix.to_owned(),
    }
}

fn is_dns1123_label(text: &str) -> bool {
    let alphanumeric = |byte: &u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let bytes = text.as_bytes();
    bytes.first().is_some_and(alphanumeric)
        && bytes.last().is_some_and(alphanumeric)
        && bytes.iter().all(|byte| alphanumeric(byte) || *byte == b'-')
}

fn is_dns1123_subdomain(text: &str) -> bool {
    text.split('.').all(is_dns1123_label)
}

/// Whether `text` is a valid name part of a label key.
fn is_name_part(text: &str) -> bool {
    let bytes = text.as_bytes();
    bytes.first().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.last().is_some_and(u8::is_ascii_alphanumeric)
        && bytes.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte))
}

fn max_len_error(text: &str, max: usize, unit: &str) -> Option<String> {
    (text.len() > max).then(|| format!("must be no more than {max} {unit}"))
}

fn regex_error(rule: &str, examples: &str, regex: &str) -> String {
    format!("{rule} (e.g. {examples}, regex used for validation is '{regex}')")
}

fn validate_dns1123_label(text: &str) -> Vec<String> {
    let syntax_error = match (is_dns1123_label(text), is_dns1123_subdomain(text)) {
        (true, _) => None,
        (false, true) => Some("must not contain dots".to_owned()),
        (false, false) => Some(regex_error(
            "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must start and end with an alphanumeric character",
            "'my-name',  or '123-abc'",
            DNS1123_LABEL_REGEX,
        )),
    };
    max_len_error(text, 63, "characters").into_iter().chain(syntax_error).collect()
}

fn validate_dns1123_subdomain(text: &str) -> Vec<String> {
    let rule = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character";
    let syntax_error = (!is_dns1123_subdomain(text)).then(|| {
        regex_error(rule, "'example.com'", &format!(r"{DNS1123_LABEL_REGEX}(\.{DNS1123_LABEL_REGEX})*"))
    });
    max_len_error(text, 253, "characters").into_iter().chain(syntax_error).collect()
}

fn validate_dns1035_label(text: &str) -> Vec<String> {
    let rule = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character";
    let valid = is_dns1123_label(text) && text.starts_with(|first: char| first.is_ascii_lowercase());
    let syntax_error =
        (!valid).then(|| regex_error(rule, "'my-name',  or 'abc-123'", "[a-z]([-a-z0-9]*[a-z0-9])?"));
    max_len_error(text, 63, "characters").into_iter().chain(syntax_error).collect()
}

fn validate_qualified_name(text: &str) -> Vec<String> {
    let rule = "must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character";
    let mismatch = || regex_error(rule, "'MyName',  or 'my.name',  or '123-abc'", QUALIFIED_NAME_REGEX);
    let (prefix, name) = match text.split_once('/') {
        Some((_, name)) if name.contains('/') => {
            let optional = "with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')";
            return vec![format!("a valid label key {} {optional}", mismatch())];
        }
        Some((prefix, name)) => (Some(prefix), name),
        None => (None, text),
    };
    let mut errors = match prefix {
        Some("") => vec!["prefix part must be non-empty".to_owned()],
        Some(prefix) => {
            validate_dns1123_subdomain(prefix).iter().map(|text| format!("prefix part {text}")).collect()
        }
        None => Vec::new(),
    };
    if name.is_empty() {
        errors.push("name part must be non-empty".to_owned());
    }
    errors.extend(max_len_error(name, 63, "bytes").map(|text| format!("name part {text}")));
    if !is_name_part(name) {
        errors.push(format!("name part {}", mismatch()));
    }
    errors
}

fn validate_label_value(text: &str) -> Vec<String> {
    let rule = "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character";
    let syntax_error = (!text.is_empty() && !is_name_part(text)).then(|| {
        regex_error(rule, "'MyValue',  or 'my_value',  or '12345'", &format!("({QUALIFIED_NAME_REGEX})?"))
    });
    max_len_error(text, 63, "bytes").into_iter().chain(syntax_error).collect()
}

/// Whether `text` is a UUID. The hyphens between the groups are optional.
fn is_uuid(text: &str) -> bool {
    let mut rest = text;
    for (index, length) in [8, 4, 4, 4, 12].into_iter().enumerate() {
        if index > 0 {
            rest = rest.strip_prefix('-').unwrap_or(rest);
        }
        let Some((group, more)) = rest.split_at_checked(length) else { return false };
        if !group.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return false;
        }
        rest = more;
    }
    rest.is_empty()
}

fn is_base64(text: &str) -> bool {
    let digits = text.strip_suffix("==").or_else(|| text.strip_suffix('=')).unwrap_or(text);
    let digit = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'+' || byte == b'/';
    !text.is_empty() && text.len().is_multiple_of(4) && digits.bytes().all(digit)
}

fn is_datetime(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let mut parts = text.split('t');
    let (Some(day), Some(time)) = (parts.next(), parts.next()) else { return false };
    day.len() == 10 && day.parse::<jiff::civil::Date>().is_ok() && is_time(time)
}

/// Whether `time` is `hh:mm:ss` with an optional fraction and a time zone. Any character may precede the fraction.
fn is_time(time: &str) -> bool {
    let Some((clock, rest)) = time.split_at_checked(8) else { return false };
    let bytes = clock.as_bytes();
    let two = |from: usize, max: &str| {
        clock.get(from..from + 2).is_some_and(|part| part <= max && part.bytes().all(|b| b.is_ascii_digit()))
    };
    let clock = two(0, "23") && two(3, "59") && two(6, "59") && [bytes[2], bytes[5]] == [b':', b':'];
    let mut chars = rest.chars();
    let fraction = match chars.next() {
        Some(_) => chars.as_str().find(|c: char| !c.is_ascii_digit()).filter(|end| *end > 0),
        None => None,
    };
    let without_fraction = fraction.and_then(|end| chars.as_str().get(end..));
    clock && (is_zone(rest) || without_fraction.is_some_and(is_zone))
}

fn is_zone(zone: &str) -> bool {
    match zone.as_bytes() {
        b"z" => true,
        [b'+' | b'-', rest @ ..] if rest.len() == 5 => {
            rest[2] == b':' && rest.iter().enumerate().all(|(at, byte)| at == 2 || byte.is_ascii_digit())
        }
        _ => false,
    }
}
