//! The W3C Trace Context and Baggage headers.

use http::{HeaderMap, HeaderName, HeaderValue};

const TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
const TRACESTATE: HeaderName = HeaderName::from_static("tracestate");
const BAGGAGE: HeaderName = HeaderName::from_static("baggage");
/// The maximum length of a `tracestate` or `baggage` header that is passed on, in bytes.
const MAX_HEADER_BYTES: usize = 8192;

/// The identity of a span, and the values that are passed on with it.
#[derive(Debug, Clone, Default)]
pub(crate) struct SpanContext {
    pub(crate) trace_id: u128,
    pub(crate) span_id: u64,
    pub(crate) is_sampled: bool,
    pub(crate) state: Option<HeaderValue>,
    pub(crate) baggage: Option<HeaderValue>,
}

impl SpanContext {
    /// Reads a caller's context. A malformed one is ignored, as the specification demands.
    pub(crate) fn extract(headers: &HeaderMap) -> Option<Self> {
        let mut fields = headers.get(TRACEPARENT)?.to_str().ok()?.split('-');
        let mut next = |digits| parse_hex(fields.next()?, digits);
        let version = next(2)?;
        let trace_id = next(32)?;
        let span_id = next(16)?;
        let flags = next(2)?;
        // Later versions may append fields.
        let is_known_format = version != 0xff && (version > 0 || fields.next().is_none());
        let span_id = u64::try_from(span_id).ok()?;
        (is_known_format && trace_id != 0 && span_id != 0).then(|| Self {
            trace_id,
            span_id,
            is_sampled: flags & 1 == 1,
            state: bounded_header(headers, &TRACESTATE),
            baggage: bounded_header(headers, &BAGGAGE),
        })
    }

    /// Writes this context, and removes any other.
    pub(crate) fn inject(&self, headers: &mut HeaderMap) {
        let parent =
            format!("00-{:032x}-{:016x}-{:02x}", self.trace_id, self.span_id, u8::from(self.is_sampled));
        let parent = HeaderValue::try_from(parent).ok();
        for (name, value) in [(TRACEPARENT, &parent), (TRACESTATE, &self.state), (BAGGAGE, &self.baggage)] {
            headers.remove(&name);
            headers.extend(value.clone().map(|value| (name, value)));
        }
    }
}

fn parse_hex(text: &str, digits: usize) -> Option<u128> {
    let is_valid = text.len() == digits && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    u128::from_str_radix(text, 16).ok().filter(|_| is_valid)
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
