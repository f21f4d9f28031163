//! Content negotiation for a metrics page.

use crate::prometheus::{CONTENT_TYPE, TextEncoder};

const PROTOBUF: &str =
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";

/// An encoded metrics page.
#[derive(Debug)]
pub struct MetricsPage {
    /// The value of the `Content-Type` header.
    pub content_type: &'static str,
    /// The response body.
    pub body: Vec<u8>,
}

impl MetricsPage {
    /// Renders a page as text, or as protobuf with native histograms if the `Accept` header prefers that.
    pub fn render(accept: &str, write: impl FnOnce(&mut TextEncoder)) -> Self {
        if prefers_protobuf(accept) {
            Self { content_type: PROTOBUF, body: TextEncoder::render_protobuf(write) }
        } else {
            Self { content_type: CONTENT_TYPE, body: TextEncoder::render(write).into_bytes() }
        }
    }
}

/// Whether protobuf has the highest quality among the media ranges that are served. Of equal ones, the first wins.
fn prefers_protobuf(accept: &str) -> bool {
    let mut best_quality = 0.0;
    let mut is_protobuf_best = false;

    for range in accept.split(',') {
        let is_protobuf = PROTOBUF.split("; ").all(|needed| parts(range).any(|part| part == needed));
        let is_text = parts(range).next() == Some("text/plain");
        let quality = parts(range).find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok());
        let quality = quality.unwrap_or(1.0);

        if (is_protobuf || is_text) && quality > best_quality {
            best_quality = quality;
            is_protobuf_best = is_protobuf;
        }
    }
    is_protobuf_best
}

/// Splits a media range into its type and its parameters.
fn parts(range: &str) -> impl Iterator<Item = &str> {
    range.split(';').map(str::trim)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn protobuf_is_served_only_if_preferred() {
        for (accept, expected) in [
            (String::new(), false),
            ("*/*".to_owned(), false),
            ("application/vnd.google.protobuf".to_owned(), false),
            (format!("{PROTOBUF};q=0"), false),
            (format!("{PROTOBUF};q=0.2,text/plain;version=0.0.4;q=0.3"), false),
            (format!("application/openmetrics-text,{PROTOBUF};q=0.6,text/plain;q=0.3,*/*;q=0.1"), true),
            (format!("{PROTOBUF},text/plain"), true),
        ] {
            assert_eq!(prefers_protobuf(&accept), expected, "{accept}");
        }
    }
}
