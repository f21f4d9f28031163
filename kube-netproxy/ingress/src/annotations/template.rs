//! String templates with nginx variables, such as `$host` and `$request_uri`.
//!
//! No value is percent-decoded, unlike nginx's `$uri`, so that a client cannot put a line break into a header.

mod parser;

use std::borrow::Cow;

use http::{HeaderMap, Method, Request, Uri};
use k8s_openapi::api::networking::v1::Ingress;
use kube::ResourceExt;
use kube_api_values::url;

pub(crate) use self::parser::TemplateError;
use self::parser::{IngressName, Part};
use crate::backends::backend::Backend;
use crate::protocol::headers::{REQUEST_ID, cookies};
use crate::protocol::origin::ClientOrigin;
use crate::protocol::request_target::RequestAuthority;

/// A parsed template, which is expanded for each request.
#[derive(Debug)]
pub(crate) struct NginxTemplate(Vec<Part>);

/// The values of the nginx variables for one request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TemplateVariables<'v> {
    pub(crate) origin: &'v ClientOrigin,
    pub(crate) authority: &'v RequestAuthority,
    /// The value of `$host`.
    pub(crate) host: &'v str,
    pub(crate) method: &'v Method,
    pub(crate) uri: &'v Uri,
    pub(crate) headers: &'v HeaderMap,
    pub(crate) backend: &'v Backend,
    /// The regex captures `$0` to `$9`.
    pub(crate) captures: &'v [String],
}

impl<'v> TemplateVariables<'v> {
    pub(crate) fn new<B>(
        origin: &'v ClientOrigin,
        authority: &'v RequestAuthority,
        request: &'v Request<B>,
        backend: &'v Backend,
    ) -> Self {
        let method = request.method();
        let uri = request.uri();
        let headers = request.headers();
        Self { origin, authority, host: authority.host(), method, uri, headers, backend, captures: &[] }
    }

    /// Returns the path and query. They start with a slash, so that they always end the host of a URL.
    pub(crate) fn request_uri(&self) -> &str {
        self.uri
            .path_and_query()
            .map(|rest| rest.as_str())
            .filter(|rest| rest.starts_with('/'))
            .unwrap_or("/")
    }

    /// Returns the full URL that the client requested.
    pub(crate) fn url(&self) -> String {
        self.base_url() + self.request_uri()
    }

    pub(super) fn base_url(&self) -> String {
        format!("{}://{}", self.origin.scheme(), self.http_host())
    }

    fn http_host(&self) -> &str {
        self.authority.header().to_str().unwrap_or_default()
    }

    /// Returns the name and port of the backend's Service, from its `namespace/service:port`.
    fn service(&self) -> Option<(&str, &str)> {
        let (_namespace, service) = self.backend.name.split_once('/')?;
        service.split_once(':')
    }

    /// Returns the value of a part. As in nginx, a variable without one is empty.
    fn value<'a>(&'a self, part: &'a Part) -> Cow<'a, str> {
        let query = self.uri.query().unwrap_or_default();
        let value = match part {
            Part::Host => Some(self.host),
            Part::EscapedRequestUri => return Cow::Owned(url::escape(self.request_uri()).collect()),
            Part::Literal(text) => Some(text.as_str()),
            Part::Scheme => Some(self.origin.scheme()),
            Part::HttpHost => Some(self.http_host()),
            Part::RequestUri => Some(self.request_uri()),
            Part::Path => self.request_uri().split('?').next(),
            Part::Query => Some(query),
            Part::QuerySeparator => Some(if query.is_empty() { "" } else { "?" }),
            Part::Method => Some(self.method.as_str()),
            Part::ClientAddress => self.origin.address_header.to_str().ok(),
            Part::Port => self.origin.port_header.to_str().ok(),
            Part::RequestId => self.headers.get(&REQUEST_ID).and_then(|value| value.to_str().ok()),
            Part::ServiceName => self.service().map(|(name, _)| name),
            Part::ServicePort => self.service().map(|(_, port)| port),
            Part::Argument(name) => {
                find_value(query.split('&').filter_map(|pair| pair.split_once('=')), name)
            }
            Part::Cookie(name) => find_value(cookies(self.headers), name),
            Part::Header(name) => self.headers.get(name).and_then(|value| value.to_str().ok()),
            Part::Capture(index) => self.captures.get(*index).map(String::as_str),
        };
        value.unwrap_or_default().into()
    }
}

fn find_value<'a>(mut pairs: impl Iterator<Item = (&'a str, &'a str)>, name: &str) -> Option<&'a str> {
    pairs.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
}

impl NginxTemplate {
    pub(crate) fn parse(text: &str, ingress: &Ingress) -> Result<Self, TemplateError> {
        let namespace = ingress.namespace().unwrap_or_default();
        parser::parse(text, IngressName { namespace: &namespace, name: &ingress.name_any() }).map(Self)
    }

    /// Whether the template always expands to an absolute URL, starting with a scheme.
    pub(super) fn is_url(&self) -> bool {
        match self.0.first() {
            Some(Part::Literal(text)) => text.contains("://"),
            first => matches!(first, Some(Part::Scheme)),
        }
    }

    pub(super) fn drops_query(&self) -> bool {
        matches!(self.0.last(), Some(Part::Literal(text)) if text.ends_with('?'))
    }

    pub(crate) fn expand(&self, variables: &TemplateVariables<'_>) -> String {
        self.0.iter().map(|part| variables.value(part)).collect()
    }

    /// Expands the template without a request, for validation. `other` stands for every value but the scheme, the
    /// host and the path.
    pub(crate) fn sample(&self, host: &str, other: &str) -> String {
        let values = self.0.iter().map(|part| match part {
            Part::Literal(text) => text.as_str(),
            Part::Scheme => "http",
            Part::Host => host,
            Part::RequestUri | Part::Path => "/",
            _ => other,
        });
        values.collect()
    }
}
