//! Decides which requests a canary Ingress gets: by header, then by cookie, then by weight.

use std::sync::Arc;

use http::{HeaderMap, HeaderName};
use k8s_openapi::api::networking::v1::Ingress;

use super::pattern::{PathRegex, PathRegexCache};
use super::reader::{AnnotationReader, nginx_annotation};
use crate::backends::backend::Backend;
use crate::protocol::headers::cookies;
use crate::resources::events::WarningEvent;

/// The default of `canary-weight-total`. ingress-nginx ignores smaller totals.
const MIN_WEIGHT_TOTAL: u32 = 100;

/// The backend that replaces a rule's own for some requests.
#[derive(Debug)]
pub(crate) struct CanaryBackend {
    pub(crate) backend: Arc<Backend>,
    pub(crate) policy: Arc<CanaryPolicy>,
}

/// The `canary-*` annotations of an Ingress.
#[derive(Debug)]
pub(crate) struct CanaryPolicy {
    header: Option<HeaderCondition>,
    cookie: Option<String>,
    weight: u32,
    weight_total: u32,
    /// Whether a client with an affinity cookie stays with the backend that it names.
    pub(super) is_sticky: bool,
}

#[derive(Debug)]
struct HeaderCondition {
    /// The name as written, and with `-` for `_`, since nginx does not tell the two apart.
    names: [HeaderName; 2],
    expected: ExpectedValue,
}

#[derive(Debug)]
enum ExpectedValue {
    AlwaysOrNever,
    Exact(String),
    Pattern(PathRegex),
    /// The pattern does not compile, and matches nothing.
    InvalidPattern,
}

/// The backend for which a header or a cookie asks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Choice {
    Canary,
    Main,
}

/// Whether an Ingress is a canary of another one, and so has no rules, hosts or certificates of its own.
pub(crate) fn is_canary(ingress: &Ingress) -> bool {
    // ingress-nginx also takes Go's short forms of `true`.
    nginx_annotation(ingress, "canary")
        .is_some_and(|text| ["true", "t", "1"].iter().any(|form| text.eq_ignore_ascii_case(form)))
}

impl CanaryPolicy {
    pub(crate) fn from_annotations(
        ingress: &Ingress,
        patterns: &mut PathRegexCache,
        problems: &mut Vec<WarningEvent>,
    ) -> Self {
        let mut reader = AnnotationReader::new(ingress, problems);
        let weight_total = reader.get("canary-weight-total", str::parse).unwrap_or(MIN_WEIGHT_TOTAL);
        Self {
            header: HeaderCondition::from_annotations(&mut reader, patterns),
            cookie: reader.get_text("canary-by-cookie").map(str::to_owned),
            weight: reader.get("canary-weight", str::parse).unwrap_or_default(),
            weight_total: weight_total.max(MIN_WEIGHT_TOTAL),
            is_sticky: reader.get_text("affinity-canary-behavior") != Some("legacy"),
        }
    }

    /// Whether a request goes to the canary. `sample` returns numbers that are evenly spread below 2³².
    pub(super) fn selects(&self, headers: &HeaderMap, sample: impl FnOnce() -> u64) -> bool {
        if let Some(header) = &self.header
            && let Some(choice) = header.decide(headers)
        {
            return choice == Choice::Canary;
        }
        if let Some(choice) = self.decide_by_cookie(headers) {
            return choice == Choice::Canary;
        }

        // Scales the sample from `0..2³²` to `0..weight_total`.
        let draw = (sample() * u64::from(self.weight_total)) >> u32::BITS;
        draw < u64::from(self.weight)
    }

    fn decide_by_cookie(&self, headers: &HeaderMap) -> Option<Choice> {
        let expected = self.cookie.as_ref()?;
        let (_, value) = cookies(headers).find(|(name, _)| name.eq_ignore_ascii_case(expected))?;
        always_or_never(value.as_bytes())
    }
}

impl HeaderCondition {
    fn from_annotations(reader: &mut AnnotationReader<'_>, patterns: &mut PathRegexCache) -> Option<Self> {
        let name: HeaderName = reader.get("canary-by-header", str::parse)?;
        let hyphenated = name.as_str().replace('_', "-").parse().ok()?;

        let pattern_key = "canary-by-header-pattern";
        let expected = match (reader.get_text("canary-by-header-value"), reader.get_text(pattern_key)) {
            (Some(value), _) => ExpectedValue::Exact(value.to_owned()),
            (None, Some(_)) => match reader.get(pattern_key, |text| patterns.get_plain(text)) {
                Some(pattern) => ExpectedValue::Pattern(pattern),
                None => ExpectedValue::InvalidPattern,
            },
            (None, None) => ExpectedValue::AlwaysOrNever,
        };
        Some(Self { names: [name, hyphenated], expected })
    }

    /// Returns `None` if the header leaves the decision to the cookie and the weight.
    fn decide(&self, headers: &HeaderMap) -> Option<Choice> {
        let value = self.names.iter().find_map(|name| headers.get(name))?.as_bytes();
        let is_match = match &self.expected {
            ExpectedValue::AlwaysOrNever => return always_or_never(value),
            ExpectedValue::Exact(expected) => value == expected.as_bytes(),
            ExpectedValue::Pattern(pattern) => pattern.is_match(value),
            ExpectedValue::InvalidPattern => false,
        };
        if is_match { Some(Choice::Canary) } else { None }
    }
}

fn always_or_never(value: &[u8]) -> Option<Choice> {
    match value {
        b"always" => Some(Choice::Canary),
        b"never" => Some(Choice::Main),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::annotated_ingress;

    fn policy(annotations: &[(&str, &str)]) -> CanaryPolicy {
        let ingress = annotated_ingress(annotations);
        CanaryPolicy::from_annotations(&ingress, &mut PathRegexCache::default(), &mut Vec::new())
    }

    #[test]
    fn canary_header_precedes_cookie_and_cookie_precedes_weight() {
        let header = ("canary-by-header", "X-Try");
        let value = ("canary-by-header-value", "yes");
        let pattern = ("canary-by-header-pattern", "v[0-9]$");
        let cookie = ("canary-by-cookie", "try");
        let all = ("canary-weight", "100");
        for (annotations, lines, expected) in [
            (&[header][..], &[("x-try", "always")][..], true),
            (&[header], &[("x-try", "Always")], false),
            (&[header, all], &[("x-try", "never")], false),
            (&[header, all], &[("x-try", "other")], true),
            (&[("canary-by-header", "x_try")], &[("x-try", "always")], true),
            (&[header, value], &[("x-try", "yes")], true),
            (&[header, value], &[("x-try", "always")], false),
            (&[header, value, all], &[("x-try", "never")], true),
            (&[value], &[("x-try", "yes")], false),
            (&[header, pattern], &[("x-try", "app-v2")], true),
            (&[header, pattern], &[("x-try", "app-V2")], false),
            (&[header, pattern, value], &[("x-try", "v2")], false),
            (&[header, ("canary-by-header-pattern", "(")], &[("x-try", "always")], false),
            (&[cookie], &[("cookie", "a=b; try=always")], true),
            (&[cookie], &[("cookie", "retry=always")], false),
            (&[cookie, all], &[("cookie", "try=never")], false),
            (&[header, cookie], &[("x-try", "never"), ("cookie", "try=always")], false),
            (&[header, cookie], &[("x-try", "other"), ("cookie", "try=always")], true),
        ] {
            let headers = lines.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
            let selected = policy(annotations).selects(&headers.collect(), || 0);
            assert_eq!(selected, expected, "{annotations:?} {lines:?}");
        }
    }

    #[test]
    fn canary_weight_is_a_share_of_the_total() {
        for (weight, total, expected) in [
            ("0", "", 0),
            ("25", "", 256),
            ("100", "", 1024),
            ("4294967295", "4294967295", 1024),
            ("125", "1000", 128),
            ("25", "50", 256),
            ("-1", "", 0),
        ] {
            let policy = policy(&[("canary-weight", weight), ("canary-weight-total", total)]);
            let selected = (0..1024).filter(|step| policy.selects(&HeaderMap::new(), || step << 22));
            assert_eq!(selected.count(), expected, "{weight} of {total}");
        }
    }
}
