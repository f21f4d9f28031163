//! Splits a template into literals and variables.
//!
//! The fuzz targets include this file, so it uses nothing else of this crate.

use http::HeaderName;

/// Bounds the size of an expansion, since each variable can be as long as a request's head.
const MAX_VARIABLES: usize = 32;

#[derive(Debug, PartialEq)]
pub(super) enum Part {
    Literal(String),
    Scheme,
    Host,
    HttpHost,
    RequestUri,
    EscapedRequestUri,
    Path,
    Query,
    QuerySeparator,
    Method,
    ClientAddress,
    Port,
    RequestId,
    ServiceName,
    ServicePort,
    Argument(String),
    Cookie(String),
    Header(HeaderName),
    Capture(usize),
}

/// The Ingress that a template belongs to.
#[derive(Clone, Copy)]
pub(super) struct IngressName<'i> {
    pub(super) namespace: &'i str,
    pub(super) name: &'i str,
}

pub(super) fn parse(mut text: &str, ingress: IngressName<'_>) -> Result<Vec<Part>, String> {
    if text.contains(char::is_control) {
        return Err("control characters are not allowed".to_owned());
    }
    if text.matches('$').count() > MAX_VARIABLES {
        return Err(format!("at most {MAX_VARIABLES} variables are allowed"));
    }
    let mut parts = Vec::new();
    while let Some((literal, rest)) = text.split_once('$') {
        let word = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
        let (name, after) = match rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
            Some(braced) => braced,
            None => rest.split_at(if rest.starts_with(|c: char| c.is_ascii_digit()) { 1 } else { word }),
        };
        let variable = Part::variable(name, ingress);
        parts.extend((!literal.is_empty()).then(|| Part::Literal(literal.to_owned())));
        parts.push(variable.ok_or_else(|| format!("the variable ${name} is not supported"))?);
        text = after;
    }
    parts.push(Part::Literal(text.to_owned()));
    Ok(parts)
}

impl Part {
    fn variable(name: &str, ingress: IngressName<'_>) -> Option<Self> {
        Some(match (name, name.split_once('_')) {
            ("scheme" | "pass_access_scheme", _) => Self::Scheme,
            ("host", _) => Self::Host,
            ("http_host" | "best_http_host", _) => Self::HttpHost,
            ("request_uri", _) => Self::RequestUri,
            ("escaped_request_uri", _) => Self::EscapedRequestUri,
            ("uri" | "document_uri", _) => Self::Path,
            ("args" | "query_string", _) => Self::Query,
            ("is_args", _) => Self::QuerySeparator,
            ("request_method", _) => Self::Method,
            ("remote_addr" | "binary_remote_addr", _) => Self::ClientAddress,
            ("server_port" | "pass_port" | "pass_server_port", _) => Self::Port,
            ("req_id" | "request_id", _) => Self::RequestId,
            ("namespace", _) => Self::Literal(ingress.namespace.to_owned()),
            ("ingress_name", _) => Self::Literal(ingress.name.to_owned()),
            ("service_name", _) => Self::ServiceName,
            ("service_port", _) => Self::ServicePort,
            (_, Some(("arg", argument))) => Self::Argument(argument.to_owned()),
            (_, Some(("cookie", cookie))) => Self::Cookie(cookie.to_owned()),
            (_, Some(("http", header))) => Self::Header(header.replace('_', "-").parse().ok()?),
            (number, _) => Self::Capture(number.parse::<u8>().ok()?.into()),
        })
    }
}
