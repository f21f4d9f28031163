//! The W3C Trace Context and Baggage headers.

use http::{HeaderMap, HeaderName, HeaderValue};

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
const BAGGAGE: HeaderName = HeaderName::from_static("baggage");
/// The maximum length of a `tracestate` or `baggage` header that is passed on, in bytes.
const MAX_HEADER_BYTES: usize = 8192;
/// The version of `traceparent` that the specification forbids.
const INVALID_VERSION: u128 = 0xff;
/// The flag of a trace that the caller records.
const SAMPLED: u128 = 0x01;

/// The identity of a span, and the trace that it belongs to.
#[derive(Debug, Clone)]
pub(crate) struct SpanContext {
    pub(crate) trace: TraceContext,
    pub(crate) span_id: u64,
}

/// The values that a span passes on to its children unchanged.
#[derive(Debug, Clone)]
pub(crate) struct TraceContext {
    pub(crate) id: u128,
    pub(crate) is_sampled: bool,
    pub(crate) state: Option<HeaderValue>,
    pub(crate) baggage: Option<HeaderValue>,
}

impl SpanContext {
    /// Reads a caller's context. A malformed one is ignored, as the specification demands.
    pub(crate) fn extract(headers: &HeaderMap) -> Option<Self> {
        // The header is `VERSION-TRACE_ID-SPAN_ID-FLAGS`, each with a fixed number of digits.
        let mut fields = headers.get(TRACEPARENT)?.to_str().ok()?.split('-');
        let version = parse_hex(fields.next()?, 2)?;
        let trace_id = parse_hex(fields.next()?, 32)?;
        let span_id = u64::try_from(parse_hex(fields.next()?, 16)?).ok()?;
        let flags = parse_hex(fields.next()?, 2)?;

        // Only later versions may append fields.
        let has_more_fields = fields.next().is_some();
        if version == INVALID_VERSION || (version == 0 && has_more_fields) {
            return None;
        }
        if trace_id == 0 || span_id == 0 {
            return None;
        }

        let trace = TraceContext {
            id: trace_id,
            is_sampled: flags & SAMPLED != 0,
            state: bounded_header(headers, &TRACESTATE),
            baggage: bounded_header(headers, &BAGGAGE),
        };
        Some(Self { trace, span_id })
    }

    /// Writes this context, and removes any other.
    pub(crate) fn inject(&self, headers: &mut HeaderMap) {
        let flags = if self.trace.is_sampled { SAMPLED } else { 0 };
        let parent = format!("00-{:032x}-{:016x}-{flags:02x}", self.trace.id, self.span_id);

        replace_header(headers, TRACEPARENT, HeaderValue::try_from(parent).ok());
        replace_header(headers, TRACESTATE, self.trace.state.clone());
        replace_header(headers, BAGGAGE, self.trace.baggage.clone());
    }
}

/// Parses exactly `digits` hexadecimal digits.
fn parse_hex(text: &str, digits: usize) -> Option<u128> {
    // `from_str_radix` would also accept a sign and upper case.
    if text.len() != digits || !text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')) {
        return None;
    }
    u128::from_str_radix(text, 16).ok()
}

fn replace_header(headers: &mut HeaderMap, name: HeaderName, value: Option<HeaderValue>) {
    headers.remove(&name);
    if let Some(value) = value {
        headers.insert(name, value);
    }
}

fn bounded_header(headers: &HeaderMap, name: &HeaderName) -> Option<HeaderValue> {
    headers.get(name).filter(|value| value.len() <= MAX_HEADER_BYTES).cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traceparent_is_parsed_strictly() {
        const IDS: &str = "0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331";
        for (header, expected) in [
            (format!("00-{IDS}-01"), Some(format!("00-{IDS}-01"))),
            (format!("00-{IDS}-02"), Some(format!("00-{IDS}-00"))),
            (format!("01-{IDS}-03-more"), Some(format!("00-{IDS}-01"))),
            (format!("00-{IDS}-01-more"), None),
            (format!("ff-{IDS}-01"), None),
            (format!("00-{IDS}-+1"), None),
            (format!("00-{IDS}"), None),
            (format!("00-{}-01", IDS.to_uppercase()), None),
            (format!("00-{:032}-b7ad6b7169203331-01", 0), None),
            (format!("00-{:032}-{:016}-01", 1, 0), None),
        ] {
            let received = HeaderMap::from_iter([(TRACEPARENT, header.parse().unwrap())]);
            let mut sent = HeaderMap::new();
            if let Some(context) = SpanContext::extract(&received) {
                context.inject(&mut sent);
            }
            assert_eq!(
                sent.get(TRACEPARENT).map(|sent| sent.to_str().unwrap()),
                expected.as_deref(),
                "{header}"
            );
        }
    }
}
