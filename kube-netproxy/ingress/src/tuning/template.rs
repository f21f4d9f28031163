//! Texts with nginx's variables. Pure.

use std::fmt::Write;

use http::{HeaderValue, Uri};

use crate::routes::host_name;
use crate::visitor::Visitor;

const NAMES: [&str; 6] =
    ["scheme", "host", "http_host", "best_http_host", "request_uri", "escaped_request_uri"];

/// Literal parts, each with the name of the variable after it; the last one's is empty.
#[derive(Debug)]
pub(crate) struct Template(Vec<(String, String)>);

/// What a request gives the variables.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Variables<'v> {
    pub(crate) scheme: &'v str,
    pub(crate) http_host: &'v str,
    pub(crate) request_uri: &'v str,
    /// `$0` to `$9`.
    pub(crate) captures: &'v [String],
}

impl<'v> Variables<'v> {
    pub(crate) fn of(visitor: &Visitor, named: &'v HeaderValue, uri: &'v Uri) -> Self {
        let request_uri = uri.path_and_query().map_or("/", |rest| rest.as_str());
        Self {
            scheme: visitor.scheme(),
            http_host: named.to_str().unwrap_or_default(),
            request_uri,
            captures: &[],
        }
    }

    /// The URL that the client has asked for.
    pub(crate) fn url(&self) -> String {
        format!("{}://{}{}", self.scheme, self.http_host, self.request_uri)
    }
}

impl Template {
    pub(crate) fn parse(mut text: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        while let Some((literal, rest)) = text.split_once('$') {
            let word = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
            let (name, after) = match rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
                Some(braced) => braced,
                None => rest.split_at(if rest.starts_with(|c: char| c.is_ascii_digit()) { 1 } else { word }),
            };
            if !NAMES.contains(&name) && name.parse::<u8>().is_err() {
                return Err(format!("the variable ${name} is not supported"));
            }
            parts.push((literal.to_owned(), name.to_owned()));
            text = after;
        }
        parts.push((text.to_owned(), String::new()));
        Ok(Self(parts))
    }

    /// Whether it begins with a scheme, whatever the request.
    pub(super) fn is_url(&self) -> bool {
        self.0.first().is_some_and(|(literal, name)| {
            literal.contains("://") || (literal.is_empty() && name == "scheme")
        })
    }

    pub(crate) fn expand(&self, variables: &Variables<'_>) -> String {
        let mut text = String::new();
        for (literal, name) in &self.0 {
            text.push_str(literal);
            match name.as_str() {
                "scheme" => text.push_str(variables.scheme),
                "host" => text.push_str(&host_name(variables.http_host)),
                "http_host" | "best_http_host" => text.push_str(variables.http_host),
                "request_uri" => text.push_str(variables.request_uri),
                "escaped_request_uri" => escape(variables.request_uri, &mut text),
                number => {
                    text.extend(number.parse().ok().and_then(|n: usize| variables.captures.get(n).cloned()))
                }
            }
        }
        text
    }
}

fn escape(text: &str, into: &mut String) {
    for byte in text.bytes() {
        match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            true => into.push(byte.into()),
            false => _ = write!(into, "%{byte:02X}"),
        }
    }
}
