//! String templates with nginx variables, such as `$host` and `$request_uri`.

use http::{HeaderValue, Uri};
use kube_api_compat::url;

use crate::client_info::ClientConnectionState;
use crate::routes::normalize_host;

const VARIABLE_NAMES: [&str; 6] =
    ["scheme", "host", "http_host", "best_http_host", "request_uri", "escaped_request_uri"];

/// A parsed template: literal parts, each followed by a variable name, which is empty for the last part.
#[derive(Debug)]
pub(crate) struct NginxTemplate(Vec<(String, String)>);

/// The values of the nginx variables for one request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TemplateVariables<'v> {
    pub(crate) scheme: &'v str,
    pub(crate) http_host: &'v str,
    pub(crate) request_uri: &'v str,
    /// The regex captures `$0` to `$9`.
    pub(crate) captures: &'v [String],
}

impl<'v> TemplateVariables<'v> {
    pub(crate) fn from_request(
        client_info: &ClientConnectionState,
        host_header: &'v HeaderValue,
        uri: &'v Uri,
    ) -> Self {
        let request_uri = uri.path_and_query().map_or("/", |rest| rest.as_str());
        Self {
            scheme: client_info.scheme(),
            http_host: host_header.to_str().unwrap_or_default(),
            request_uri,
            captures: &[],
        }
    }

    /// Returns the full URL that the client requested.
    pub(crate) fn url(&self) -> String {
        format!("{}://{}{}", self.scheme, self.http_host, self.request_uri)
    }
}

impl NginxTemplate {
    pub(crate) fn parse(mut text: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        while let Some((literal, rest)) = text.split_once('$') {
            let word = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(rest.len());
            let (name, after) = match rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
                Some(braced) => braced,
                None => rest.split_at(if rest.starts_with(|c: char| c.is_ascii_digit()) { 1 } else { word }),
            };
            if !VARIABLE_NAMES.contains(&name) && name.parse::<u8>().is_err() {
                return Err(format!("the variable ${name} is not supported"));
            }
            parts.push((literal.to_owned(), name.to_owned()));
            text = after;
        }
        parts.push((text.to_owned(), String::new()));
        Ok(Self(parts))
    }

    /// Whether the template always expands to an absolute URL, starting with a scheme.
    pub(super) fn is_url(&self) -> bool {
        self.0.first().is_some_and(|(literal, name)| {
            literal.contains("://") || (literal.is_empty() && name == "scheme")
        })
    }

    pub(crate) fn expand(&self, variables: &TemplateVariables<'_>) -> String {
        let mut text = String::new();
        for (literal, name) in &self.0 {
            text.push_str(literal);
            match name.as_str() {
                "scheme" => text.push_str(variables.scheme),
                "host" => text.push_str(&normalize_host(variables.http_host)),
                "http_host" | "best_http_host" => text.push_str(variables.http_host),
                "request_uri" => text.push_str(variables.request_uri),
                "escaped_request_uri" => text.extend(url::escape(variables.request_uri)),
                number => {
                    text.extend(number.parse().ok().and_then(|n: usize| variables.captures.get(n).cloned()))
                }
            }
        }
        text
    }
}
