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
        match prefers_protobuf(accept) {
            true => Self { content_type: PROTOBUF, body: TextEncoder::render_protobuf(write) },
            false => Self { content_type: CONTENT_TYPE, body: TextEncoder::render(write).into_bytes() },
        }
    }
}

fn prefers_protobuf(accept: &str) -> bool {
    let offer = |range: &str| {
        let parts = || range.split(';').map(str::trim);
        let is_protobuf = PROTOBUF.split("; ").all(|needed| parts().any(|part| part == needed));
        let quality = parts().find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok()).unwrap_or(1.0);
        let is_served = is_protobuf || parts().next() == Some("text/plain");
        (is_served && quality > 0.0).then_some((quality, is_protobuf))
    };
    let best = accept.split(',').filter_map(offer).min_by(|a, b| b.0.total_cmp(&a.0));
    best.is_some_and(|(_, is_protobuf)| is_protobuf)
}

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
