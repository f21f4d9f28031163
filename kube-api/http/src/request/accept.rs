//! Content negotiation with the `Accept` and `Accept-Encoding` headers.
#![expect(missing_docs, reason = "internal")]

use http::header::{ACCEPT, ACCEPT_ENCODING, USER_AGENT};
use http::request::Parts;
use http::{HeaderMap, HeaderValue};
use kube_api_schema::error::{Error, Result};

use super::QueryParams;
use crate::format::ResponseFormat;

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
    pub form: ObjectRepresentation,
    pub format: ResponseFormat,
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
        match (form, format) {
            (ObjectRepresentation::Table | ObjectRepresentation::Metadata, _) if !self.table_and_metadata => {
                false
            }
            (ObjectRepresentation::Object, ResponseFormat::Protobuf) => self.protobuf,
            (ObjectRepresentation::Table, ResponseFormat::Protobuf | ResponseFormat::Cbor) => false,
            (_, ResponseFormat::Cbor) => self.cbor,
            _ => true,
        }
    }

    /// Returns the supported media types, as listed in error messages.
    pub fn media_types(self) -> String {
        let offered = |format: &ResponseFormat| match format {
            ResponseFormat::Json | ResponseFormat::Yaml => true,
            ResponseFormat::Protobuf => self.protobuf,
            ResponseFormat::Cbor => self.cbor,
        };
        let types: Vec<_> =
            ResponseFormat::ALL.into_iter().filter(offered).map(ResponseFormat::media_type).collect();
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
        let found = ranges.iter().find_map(|range| Some((negotiate(range, supported)?, is_beta(range))));
        let ((form, format), beta) = found.ok_or_else(|| {
            // `PartialObjectMetadata` is available as protobuf for every kind, including custom resources.
            Error::NotAcceptable(SupportedEncodings { protobuf: true, ..supported }.media_types())
        })?;
        Ok(Self { form, format, gzip, beta, pretty: false })
    }
}

/// Returns the format of an error response for this `Accept` header. Returns `None` if no format is acceptable.
pub fn error_format(accept: Option<&HeaderValue>, cbor: bool) -> Option<ResponseFormat> {
    let lines = accept.and_then(|line| line.to_str().ok()).into_iter();
    let ranges = sort_by_preference(lines.flat_map(items));
    let found = ranges.iter().find_map(|range| negotiate(range, SupportedEncodings::for_documents(cbor)));
    found.map(|(_, format)| format).or(ranges.is_empty().then_some(ResponseFormat::Json))
}

/// Returns whether JSON is indented for this request: on demand, and by default for curl, Wget and browsers.
pub fn wants_pretty(request: &Parts) -> bool {
    let header = |name| request.headers.get(name).map_or(&[][..], HeaderValue::as_bytes);
    if header(ACCEPT).ends_with(b"pretty=1") {
        return true;
    }

    let query = request.uri.query().filter(|query| query.contains("pretty"));
    match query.map(QueryParams::parse).unwrap_or_default().text("pretty") {
        "" => {
            let agent = header(USER_AGENT);
            ["curl", "Wget", "Mozilla/5.0"].iter().any(|name| agent.starts_with(name.as_bytes()))
        }
        value => matches!(value, "1" | "t" | "T" | "true" | "True" | "TRUE"),
    }
}

/// Sorts media ranges by descending quality value. For equal values, specific types come before wildcards.
fn sort_by_preference<'h>(values: impl Iterator<Item = &'h str>) -> Vec<&'h str> {
    let mut ranges: Vec<(f32, &str)> = values.map(|range| (quality(range), range)).collect();
    let wildcards = |range: &str| essence(range).matches('*').count();
    ranges.sort_by(|a, b| b.0.total_cmp(&a.0).then(wildcards(a.1).cmp(&wildcards(b.1))));
    ranges.into_iter().map(|(_, range)| range).collect()
}

/// Returns whether the client accepts a gzip-compressed response.
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    values(headers, ACCEPT_ENCODING).any(|e| e.trim().split(';').next() == Some("gzip"))
}

/// Returns the index of the media type that the client prefers, or `None` if it accepts none of them.
pub fn preferred_media_type(headers: &HeaderMap, types: &[&str]) -> Option<usize> {
    let ranges = sort_by_preference(values(headers, ACCEPT));
    if ranges.is_empty() {
        return Some(0);
    }
    ranges.iter().find_map(|range| {
        let range = essence(range);
        if matches!(range, "*/*" | "application/*") {
            Some(0)
        } else {
            types.iter().position(|ty| *ty == range)
        }
    })
}

fn values(headers: &HeaderMap, name: http::HeaderName) -> impl Iterator<Item = &str> {
    let lines = headers.get_all(name).into_iter().filter_map(|v| v.to_str().ok());
    lines.flat_map(items)
}

fn items(line: &str) -> impl Iterator<Item = &str> {
    line.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Returns a media range without its parameters.
fn essence(range: &str) -> &str {
    range.split(';').next().unwrap_or_default().trim()
}

fn parameters(range: &str) -> impl Iterator<Item = (&str, &str)> {
    range.split(';').skip(1).filter_map(|p| p.trim().split_once('='))
}

fn quality(range: &str) -> f32 {
    parameters(range).find(|(k, _)| *k == "q").and_then(|(_, q)| q.parse().ok()).unwrap_or(1.0)
}

/// Returns the representation and format that a media range selects, if the endpoint supports them.
fn negotiate(range: &str, supported: SupportedEncodings) -> Option<(ObjectRepresentation, ResponseFormat)> {
    let essence = essence(range);
    let form = requested_representation(range)?;
    let is_stream = parameters(range).any(|(key, value)| key == "stream" && !value.is_empty());
    let matches = |format: &ResponseFormat| {
        let is_match = matches!(essence, "*/*" | "application/*") || essence == format.media_type();
        // There are no protobuf message descriptors for `meta.k8s.io/v1beta1`.
        let is_match = is_match && !(is_beta(range) && *format == ResponseFormat::Protobuf);
        is_match && supported.supports(form, *format) && !(is_stream && format.stream_type().is_none())
    };
    ResponseFormat::ALL.into_iter().find(matches).map(|format| (form, format))
}

fn requested_representation(range: &str) -> Option<ObjectRepresentation> {
    let parameter = |name: &str| parameters(range).find(|(k, _)| *k == name).map_or("", |(_, v)| v);
    match (parameter("as"), parameter("g"), parameter("v")) {
        ("", ..) => Some(ObjectRepresentation::Object),
        ("Table", "meta.k8s.io", "v1" | "v1beta1") => Some(ObjectRepresentation::Table),
        ("PartialObjectMetadata" | "PartialObjectMetadataList", "meta.k8s.io", "v1" | "v1beta1") => {
            Some(ObjectRepresentation::Metadata)
        }
        _ => None,
    }
}

fn is_beta(range: &str) -> bool {
    parameters(range).any(|parameter| parameter == ("v", "v1beta1"))
        && requested_representation(range) != Some(ObjectRepresentation::Object)
}
