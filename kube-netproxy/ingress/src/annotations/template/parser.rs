//! Splits a template into literals and variables.
//!
//! The fuzz targets include this file, so it uses nothing else of this crate.

use http::HeaderName;

/// Bounds the size of an expansion, since each variable can be as long as a request's head.
const MAX_VARIABLES: usize = 32;

/// The reason why a template is refused.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum TemplateError {
    #[error("control characters are not allowed")]
    ControlCharacter,
    #[error("at most {MAX_VARIABLES} variables are allowed")]
    TooManyVariables,
    #[error("the variable ${0} is not supported")]
    UnsupportedVariable(String),
}

/// A piece of a template: a literal, or an nginx variable.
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

pub(super) fn parse(mut text: &str, ingress: IngressName<'_>) -> Result<Vec<Part>, TemplateError> {
    if text.contains(char::is_control) {
        return Err(TemplateError::ControlCharacter);
    }
    if text.matches('$').count() > MAX_VARIABLES {
        return Err(TemplateError::TooManyVariables);
    }

    let mut parts = Vec::new();
    while let Some((literal, rest)) = text.split_once('$') {
        if !literal.is_empty() {
            parts.push(Part::Literal(literal.to_owned()));
        }
        let (name, after) = split_variable(rest);
        let Some(variable) = Part::variable(name, ingress) else {
            return Err(TemplateError::UnsupportedVariable(name.to_owned()));
        };
        parts.push(variable);
        text = after;
    }
    parts.push(Part::Literal(text.to_owned()));
    Ok(parts)
}

/// Splits the text after a `$` into the variable's name and the rest.
fn split_variable(text: &str) -> (&str, &str) {
    if let Some(braced) = text.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
        return braced;
    }
    // A capture has one digit, so `$12` is `$1` followed by `2`.
    if text.starts_with(|c: char| c.is_ascii_digit()) {
        return text.split_at(1);
    }
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len());
    text.split_at(end)
}

impl Part {
    fn variable(name: &str, ingress: IngressName<'_>) -> Option<Self> {
        let part = match name {
            "scheme" | "pass_access_scheme" => Self::Scheme,
            "host" => Self::Host,
            "http_host" | "best_http_host" => Self::HttpHost,
            "request_uri" => Self::RequestUri,
            "escaped_request_uri" => Self::EscapedRequestUri,
            "uri" | "document_uri" => Self::Path,
            "args" | "query_string" => Self::Query,
            "is_args" => Self::QuerySeparator,
            "request_method" => Self::Method,
            "remote_addr" | "binary_remote_addr" => Self::ClientAddress,
            "server_port" | "pass_port" | "pass_server_port" => Self::Port,
            "req_id" | "request_id" => Self::RequestId,
            "namespace" => Self::Literal(ingress.namespace.to_owned()),
            "ingress_name" => Self::Literal(ingress.name.to_owned()),
            "service_name" => Self::ServiceName,
            "service_port" => Self::ServicePort,
            _ => match name.split_once('_') {
                Some(("arg", argument)) => Self::Argument(argument.to_owned()),
                Some(("cookie", cookie)) => Self::Cookie(cookie.to_owned()),
                Some(("http", header)) => Self::Header(header.replace('_', "-").parse().ok()?),
                _ => Self::Capture(name.parse::<u8>().ok()?.into()),
            },
        };
        Some(part)
    }
}
