//! Content negotiation with the `Accept` and `Accept-Encoding` headers.

use http::header::{ACCEPT, ACCEPT_ENCODING, USER_AGENT};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue};
use kube_api_schema::error::{Error, Result};

use super::QueryParams;
use crate::format::ResponseFormat;

/// The `User-Agent` prefixes of the clients that get indented JSON by default.
const PRETTY_USER_AGENTS: [&str; 3] = ["curl", "Wget", "Mozilla/5.0"];

/// The representation of objects in a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum ObjectRepresentation {
    /// The full object.
    #[default]
    Object,
    /// A `meta.k8s.io` Table.
    Table,
    /// Only the metadata (`PartialObjectMetadata`).
    Metadata,
}

/// The negotiated representation, format and compression of a response.
#[derive(Debug, Clone, Copy, Default)]
pub struct NegotiatedEncoding {
    /// The representation of the objects.
    pub form: ObjectRepresentation,
    /// The wire format.
    pub format: ResponseFormat,
    /// Whether the client accepts gzip compression.
    pub gzip: bool,
    /// Whether the client requested a Table or metadata as `meta.k8s.io/v1beta1`.
    pub beta: bool,
    /// Whether JSON is indented. The caller sets this from [`wants_pretty`].
    pub pretty: bool,
}

/// The formats and representations that an endpoint supports besides JSON and YAML.
#[derive(Debug, Clone, Copy, Default)]
pub struct SupportedEncodings {
    /// Whether full objects are available as protobuf, which is true only for built-in kinds.
    pub protobuf: bool,
    /// Whether CBOR is enabled.
    pub cbor: bool,
    /// Whether the Table and `PartialObjectMetadata` representations are available.
    pub table_and_metadata: bool,
}

impl SupportedEncodings {
    /// Returns the supported formats for documents that are not resource objects, such as discovery and errors.
    pub fn for_documents(cbor: bool) -> Self {
        Self { protobuf: true, cbor, table_and_metadata: false }
    }

    fn supports(self, form: ObjectRepresentation, format: ResponseFormat) -> bool {
        if form != ObjectRepresentation::Object && !self.table_and_metadata {
            return false;
        }
        match (form, format) {
            (ObjectRepresentation::Object, ResponseFormat::Protobuf) => self.protobuf,
            (ObjectRepresentation::Table, ResponseFormat::Protobuf | ResponseFormat::Cbor) => false,
            (_, ResponseFormat::Cbor) => self.cbor,
            _ => true,
        }
    }

    /// Returns the supported media types, as listed in error messages.
    pub fn media_types(self) -> String {
        let types: Vec<_> = ResponseFormat::ALL
            .into_iter()
            .filter(|format| self.supports(ObjectRepresentation::Object, *format))
            .map(ResponseFormat::media_type)
            .collect();
        types.join(", ")
    }
}

impl NegotiatedEncoding {
    /// Selects the supported media type that the client prefers most, by quality value.
    pub fn parse(headers: &HeaderMap, supported: SupportedEncodings) -> Result<Self> {
        let gzip = accepts_gzip(headers);
        let ranges = sort_by_preference(values(headers, ACCEPT));
        if ranges.is_empty() {
            return Ok(Self { gzip, ..Self::default() });
        }

        for range in ranges {
            if let Some((form, format)) = negotiate(range, supported) {
                return Ok(Self { form, format, gzip, beta: is_beta(range), pretty: false });
            }
        }

        // `PartialObjectMetadata` is available as protobuf for every kind, including custom resources.
        let offered = SupportedEncodings { protobuf: true, ..supported };
        Err(Error::NotAcceptable(offered.media_types()))
    }
}

/// Returns the format of an error response for this `Accept` header. Returns `None` if no format is acceptable.
pub fn error_format(accept: Option<&HeaderValue>, cbor: bool) -> Option<ResponseFormat> {
    // A header that is not ASCII counts as absent.
    let accept = accept.and_then(|line| line.to_str().ok()).unwrap_or_default();
    let ranges = sort_by_preference(items(accept));
    if ranges.is_empty() {
        return Some(ResponseFormat::Json);
    }

    let supported = SupportedEncodings::for_documents(cbor);
    let (_, format) = ranges.iter().find_map(|range| negotiate(range, supported))?;
    Some(format)
}

/// Returns whether JSON is indented for this request: on demand, and by default for curl, Wget and browsers.
pub fn wants_pretty(request: &Parts) -> bool {
    if header_bytes(&request.headers, ACCEPT).ends_with(b"pretty=1") {
        return true;
    }

    // Few requests have the parameter, so the others are spared the parsing.
    if let Some(query) = request.uri.query()
        && query.contains("pretty")
        && let Some(value) = QueryParams::parse(query).non_empty("pretty")
    {
        return matches!(value, "1" | "t" | "T" | "true" | "True" | "TRUE");
    }

    let agent = header_bytes(&request.headers, USER_AGENT);
    PRETTY_USER_AGENTS.iter().any(|name| agent.starts_with(name.as_bytes()))
}

/// Returns whether the client accepts a gzip-compressed response.
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    values(headers, ACCEPT_ENCODING).any(|encoding| encoding.split(';').next() == Some("gzip"))
}

/// Returns the index of the media type that the client prefers, or `None` if it accepts none of them.
pub fn preferred_media_type(headers: &HeaderMap, types: &[&str]) -> Option<usize> {
    let ranges = sort_by_preference(values(headers, ACCEPT));
    if ranges.is_empty() {
        return Some(0);
    }

    ranges.iter().find_map(|range| {
        let essence = essence(range);
        if is_wildcard(essence) { Some(0) } else { types.iter().position(|offered| *offered == essence) }
    })
}

/// Returns the representation and format that a media range selects, if the endpoint supports them.
fn negotiate(range: &str, supported: SupportedEncodings) -> Option<(ObjectRepresentation, ResponseFormat)> {
    let essence = essence(range);
    let form = requested_representation(range)?;
    let is_stream = parameters(range).any(|(name, value)| name == "stream" && !value.is_empty());

    for format in ResponseFormat::ALL {
        if !is_wildcard(essence) && essence != format.media_type() {
            continue;
        }
        // There are no protobuf message descriptors for `meta.k8s.io/v1beta1`.
        if format == ResponseFormat::Protobuf && is_beta(range) {
            continue;
        }
        if is_stream && format.stream_type().is_none() {
            continue;
        }
        if supported.supports(form, format) {
            return Some((form, format));
        }
    }
    None
}

/// Returns the representation that the `as`, `g` and `v` parameters name, or `None` if it is unknown.
fn requested_representation(range: &str) -> Option<ObjectRepresentation> {
    let kind = parameter(range, "as");
    if kind.is_empty() {
        return Some(ObjectRepresentation::Object);
    }
    if parameter(range, "g") != "meta.k8s.io" || !matches!(parameter(range, "v"), "v1" | "v1beta1") {
        return None;
    }

    match kind {
        "Table" => Some(ObjectRepresentation::Table),
        "PartialObjectMetadata" | "PartialObjectMetadataList" => Some(ObjectRepresentation::Metadata),
        _ => None,
    }
}

/// Whether a media range asks for a Table or metadata as `meta.k8s.io/v1beta1`.
fn is_beta(range: &str) -> bool {
    parameters(range).any(|parameter| parameter == ("v", "v1beta1"))
        && requested_representation(range) != Some(ObjectRepresentation::Object)
}

/// Sorts media ranges by descending quality value. For equal values, specific types come before wildcards.
fn sort_by_preference<'h>(values: impl Iterator<Item = &'h str>) -> Vec<&'h str> {
    let mut ranges: Vec<(f32, &str)> = values.map(|range| (quality(range), range)).collect();
    ranges.sort_by(|(left_quality, left), (right_quality, right)| {
        right_quality.total_cmp(left_quality).then_with(|| wildcard_count(left).cmp(&wildcard_count(right)))
    });
    ranges.into_iter().map(|(_, range)| range).collect()
}

/// Returns the first value of a header, which is empty if the header is absent.
fn header_bytes(headers: &HeaderMap, name: HeaderName) -> &[u8] {
    headers.get(name).map(HeaderValue::as_bytes).unwrap_or_default()
}

/// Returns the comma-separated items of all lines of a header. A line that is not ASCII is skipped.
fn values(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
    lines.flat_map(items)
}

fn items(line: &str) -> impl Iterator<Item = &str> {
    line.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Returns a media range without its parameters.
fn essence(range: &str) -> &str {
    range.split(';').next().unwrap_or_default().trim()
}

/// Whether a media range without parameters matches every format.
fn is_wildcard(essence: &str) -> bool {
    matches!(essence, "*/*" | "application/*")
}

fn wildcard_count(range: &str) -> usize {
    essence(range).matches('*').count()
}

fn parameters(range: &str) -> impl Iterator<Item = (&str, &str)> {
    range.split(';').skip(1).filter_map(|parameter| parameter.trim().split_once('='))
}

/// Returns a parameter of a media range, or an empty string if it is absent.
fn parameter<'r>(range: &'r str, name: &str) -> &'r str {
    parameters(range).find(|(key, _)| *key == name).map_or("", |(_, value)| value)
}

/// Returns the quality value of a media range. One that is absent or malformed counts as 1.
fn quality(range: &str) -> f32 {
    parameter(range, "q").parse().unwrap_or(1.0)
}
