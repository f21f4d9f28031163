//! The named string formats of the CEL `format` library, and their validation.

use kube_api_values::names::{self, NameRule};

use crate::scalars::url::Url;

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
        match self {
            Self::Dns1123Label => names::dns1123_label(text),
            Self::Dns1123Subdomain => names::dns1123_subdomain(text),
            Self::Dns1035Label => names::dns1035_label(text),
            Self::Dns1123LabelPrefix => NameRule::Dns1123Label.validate(text, true),
            Self::Dns1123SubdomainPrefix => NameRule::Dns1123Subdomain.validate(text, true),
            Self::Dns1035LabelPrefix => NameRule::Dns1035Label.validate(text, true),
            Self::QualifiedName => names::label_key(text),
            Self::LabelValue => names::label_value(text),
            Self::Uri => match Url::validate_request_uri(text) {
                Ok(()) => Vec::new(),
                Err(error) => vec![error.to_string()],
            },
            Self::Uuid if !is_uuid(text) => vec!["does not match the UUID format".to_owned()],
            Self::Byte if !is_base64(text) => vec!["invalid base64".to_owned()],
            Self::Date if !is_date(text) => vec!["invalid date".to_owned()],
            Self::Datetime if !is_datetime(text) => vec!["invalid datetime".to_owned()],
            Self::Uuid | Self::Byte | Self::Date | Self::Datetime => Vec::new(),
        }
    }
}

/// Whether `text` is a UUID. The hyphens between the groups are optional.
fn is_uuid(text: &str) -> bool {
    let mut rest = text;
    for (index, length) in [8, 4, 4, 4, 12].into_iter().enumerate() {
        if index > 0 {
            rest = rest.trim_prefix('-');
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
    !text.is_empty()
        && text.len().is_multiple_of(4)
        && digits.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'+' || byte == b'/')
}

fn is_date(text: &str) -> bool {
    // jiff also accepts shorter forms, and a time after the date.
    text.len() == "yyyy-mm-dd".len() && text.parse::<jiff::civil::Date>().is_ok()
}

fn is_datetime(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let mut parts = text.split('t');
    parts.next().is_some_and(is_date) && parts.next().is_some_and(is_time)
}

/// Whether `time` is `hh:mm:ss` with an optional fraction and a time zone. Any character may precede the fraction.
fn is_time(time: &str) -> bool {
    let Some((clock, rest)) = time.split_at_checked("hh:mm:ss".len()) else { return false };
    let mut fields = clock.split(':');
    let is_clock = ["23", "59", "59"]
        .into_iter()
        .all(|max| fields.next().is_some_and(|field| is_two_digits(field) && field <= max));
    if !is_clock {
        return false;
    }
    if is_zone(rest) {
        return true;
    }

    let fraction = rest.trim_prefix(|_: char| true);
    let zone = fraction.trim_start_matches(|c: char| c.is_ascii_digit());
    zone.len() < fraction.len() && is_zone(zone)
}

fn is_zone(zone: &str) -> bool {
    match zone.strip_prefix(['+', '-']).and_then(|offset| offset.split_once(':')) {
        Some((hours, minutes)) => is_two_digits(hours) && is_two_digits(minutes),
        None => zone == "z",
    }
}

fn is_two_digits(text: &str) -> bool {
    text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_digit())
}
