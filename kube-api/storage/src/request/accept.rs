//! What the client accepts.

use http::header::{ACCEPT, ACCEPT_ENCODING};
use http::{HeaderMap, HeaderValue};
use kube_api_schema::error::{Error, Result};

use crate::encode::Format;

/// In which shape objects are answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
#[doc(hidden)]
pub enum Form {
    /// As they are.
    #[default]
    Object,
    /// As a `meta.k8s.io` Table.
    Table,
    /// Only their metadata.
    Metadata,
}

/// How the answer has to look.
#[derive(Debug, Clone, Copy, Default)]
#[doc(hidden)]
pub struct Accept {
    #[doc(hidden)]
    pub form: Form,
    #[doc(hidden)]
    pub format: Format,
    #[doc(hidden)]
    pub gzip: bool,
    /// Whether tables and metadata are wanted as `meta.k8s.io/v1beta1`.
    #[doc(hidden)]
    pub beta: bool,
}

/// What can be had at an address, beside JSON and YAML.
#[derive(Debug, Clone, Copy, Default)]
#[doc(hidden)]
pub struct Offer {
    /// Objects as they are in protobuf, which has messages for built-in kinds alone.
    #[doc(hidden)]
    pub protobuf: bool,
    #[doc(hidden)]
    pub cbor: bool,
    /// Tables and metadata.
    #[doc(hidden)]
    pub forms: bool,
}

impl Offer {
    /// Documents that are no objects of a kind: discovery, errors.
    #[doc(hidden)]
    pub fn documents(cbor: bool) -> Self {
        Self { protobuf: true, cbor, forms: false }
    }

    fn has(self, form: Form, format: Format) -> bool {
        match (form, format) {
            (Form::Table | Form::Metadata, _) if !self.forms => false,
            (Form::Object, Format::Protobuf) => self.protobuf,
            (Form::Table, Format::Protobuf | Format::Cbor) => false,
            (_, Format::Cbor) => self.cbor,
            _ => true,
        }
    }

    /// The media types as errors list them.
    #[doc(hidden)]
    pub fn media_types(self) -> String {
        let offered = |format: &Format| match format {
            Format::Json | Format::Yaml => true,
            Format::Protobuf => self.protobuf,
            Format::Cbor => self.cbor,
        };
        let types: Vec<_> = Format::ALL.into_iter().filter(offered).map(Format::media_type).collect();
        types.join(", ")
    }
}

impl Accept {
    /// The first of the client's wishes, by weight, that can be fulfilled.
    #[doc(hidden)]
    pub fn parse(headers: &HeaderMap, offer: Offer) -> Result<Self> {
        let gzip = accepts_gzip(headers);
        let wishes = wishes(values(headers, ACCEPT));
        if wishes.is_empty() {
            return Ok(Self { gzip, ..Self::default() });
        }
        let found = wishes.iter().find_map(|wish| Some((look(wish, offer)?, is_beta(wish))));
        let ((form, format), beta) = found.ok_or_else(|| {
            // The metadata of every object can be had in protobuf.
            Error::NotAcceptable(Offer { protobuf: true, ..offer }.media_types())
        })?;
        Ok(Self { form, format, gzip, beta })
    }
}

/// The format of an error for a client with this header. Who accepts none of the formats gets JSON.
#[doc(hidden)]
pub fn error_format(accept: Option<&HeaderValue>, cbor: bool) -> Format {
    let lines = accept.and_then(|line| line.to_str().ok()).into_iter();
    let wishes = wishes(lines.flat_map(items));
    let found = wishes.iter().find_map(|wish| look(wish, Offer::documents(cbor)));
    found.map_or(Format::Json, |(_, format)| format)
}

/// The wishes by weight; of the same weight, those that name a type come before those that take any.
fn wishes<'h>(values: impl Iterator<Item = &'h str>) -> Vec<&'h str> {
    let mut wishes: Vec<(f32, &str)> = values.map(|wish| (weight(wish), wish)).collect();
    let takes_any = |wish: &str| essence(wish).matches('*').count();
    wishes.sort_by(|a, b| b.0.total_cmp(&a.0).then(takes_any(a.1).cmp(&takes_any(b.1))));
    wishes.into_iter().map(|(_, wish)| wish).collect()
}

/// Whether the answer may be compressed.
#[doc(hidden)]
pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    values(headers, ACCEPT_ENCODING).any(|e| e.trim().split(';').next() == Some("gzip"))
}

/// Which of these media types the client wants most; `None` for none of them.
#[doc(hidden)]
pub fn preferred(headers: &HeaderMap, types: &[&str]) -> Option<usize> {
    let wishes = wishes(values(headers, ACCEPT));
    if wishes.is_empty() {
        return Some(0);
    }
    wishes.iter().find_map(|wish| {
        let wish = essence(wish);
        if matches!(wish, "*/*" | "application/*") {
            Some(0)
        } else {
            types.iter().position(|ty| *ty == wish)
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

/// The media type of a wish.
fn essence(wish: &str) -> &str {
    wish.split(';').next().unwrap_or_default().trim()
}

fn parameters(wish: &str) -> impl Iterator<Item = (&str, &str)> {
    wish.split(';').skip(1).filter_map(|p| p.trim().split_once('='))
}

fn weight(wish: &str) -> f32 {
    parameters(wish).find(|(k, _)| *k == "q").and_then(|(_, q)| q.parse().ok()).unwrap_or(1.0)
}

/// The shape and format that a wish is about, if it is offered.
fn look(wish: &str, offer: Offer) -> Option<(Form, Format)> {
    let (essence, form) = (essence(wish), form(wish)?);
    let is_stream = parameters(wish).any(|(key, value)| key == "stream" && !value.is_empty());
    let matches = |format: &Format| {
        let is_it = matches!(essence, "*/*" | "application/*") || essence == format.media_type();
        // The protobuf messages of `v1beta1` are not known here.
        let is_it = is_it && !(is_beta(wish) && *format == Format::Protobuf);
        is_it && offer.has(form, *format) && !(is_stream && format.stream_type().is_none())
    };
    Format::ALL.into_iter().find(matches).map(|format| (form, format))
}

fn form(wish: &str) -> Option<Form> {
    let parameter = |name: &str| parameters(wish).find(|(k, _)| *k == name).map_or("", |(_, v)| v);
    match (parameter("as"), parameter("g"), parameter("v")) {
        ("", ..) => Some(Form::Object),
        ("Table", "meta.k8s.io", "v1" | "v1beta1") => Some(Form::Table),
        ("PartialObjectMetadata" | "PartialObjectMetadataList", "meta.k8s.io", "v1" | "v1beta1") => {
            Some(Form::Metadata)
        }
        _ => None,
    }
}

fn is_beta(wish: &str) -> bool {
    parameters(wish).any(|parameter| parameter == ("v", "v1beta1")) && form(wish) != Some(Form::Object)
}
