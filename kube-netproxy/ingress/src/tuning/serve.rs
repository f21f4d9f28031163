//! Applies the ingress-nginx options to a request and its response.

use http::header::{LOCATION, ORIGIN, SET_COOKIE};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use http_body_util::{Either, Full};
use hyper::body::Incoming;

use super::{NginxOptions, NginxTemplate, TemplateVariables};
use crate::Backend;
use crate::forward::{ProxyResponse, text_response};
use crate::gateway::form_decoded;
use crate::routes::IngressRuleBackend;
use crate::upstream_request::UpstreamRequest;

pub(crate) fn redirect_response(status: StatusCode, location: &str) -> ProxyResponse {
    let Ok(location) = location.parse() else {
        return text_response(StatusCode::BAD_REQUEST, "invalid redirect");
    };
    let mut response = text_response(status, "see the Location header");
    response.headers_mut().insert(LOCATION, location);
    response
}

impl NginxOptions {
    /// Whether the request is a CORS preflight, which the proxy handles itself.
    pub(crate) fn is_preflight<B>(&self, request: &Request<B>) -> bool {
        self.cors.is_some() && request.method() == Method::OPTIONS
    }

    /// Returns the CORS headers to add to any response to this request.
    pub(crate) fn cors_headers<B>(&self, request: &Request<B>) -> HeaderMap {
        self.cors.as_ref().map(|cors| cors.headers(request.headers().get(ORIGIN))).unwrap_or_default()
    }

    /// Handles a request that has passed access control: applies redirects and rewrites, then forwards it.
    pub(crate) async fn serve(
        &self,
        upstream: UpstreamRequest<'_>,
        target: &IngressRuleBackend,
        mut request: Request<Incoming>,
    ) -> ProxyResponse {
        if self.is_preflight(&request) {
            let mut response = Response::new(Either::Right(Full::default()));
            *response.status_mut() = StatusCode::NO_CONTENT;
            return response;
        }
        let (uri, captures) = (request.uri().clone(), path_captures(target, request.uri().path()));
        let variables = TemplateVariables {
            captures: &captures,
            ..TemplateVariables::from_request(upstream.client_info, upstream.host, &uri)
        };
        match (&self.app_root, &self.redirect, &self.rewrite) {
            (Some(root), ..) if uri.path() == "/" => return redirect_response(StatusCode::FOUND, root),
            (_, Some((status, url)), _) => return redirect_response(*status, &url.expand(&variables)),
            (.., Some(template)) => match rewrite_uri(template, &variables, &uri) {
                Some(url) if url.scheme().is_some() => {
                    return redirect_response(StatusCode::FOUND, &url.to_string());
                }
                Some(path) => *request.uri_mut() = path,
                None => return text_response(StatusCode::BAD_REQUEST, "the path cannot be rewritten"),
            },
            _ => {}
        }
        if let Some(prefix) = &self.forwarded_prefix {
            request.headers_mut().insert("x-forwarded-prefix", prefix.clone());
        }
        self.forward(upstream, &target.backend, request).await
    }

    async fn forward(
        &self,
        upstream: UpstreamRequest<'_>,
        backend: &Backend,
        request: Request<Incoming>,
    ) -> ProxyResponse {
        let (host_override, response_timeout) =
            (self.upstream_host.as_deref(), self.response_timeout.unwrap_or(upstream.response_timeout));
        let upstream =
            UpstreamRequest { host_override, response_timeout, body_limit: self.body_bytes, ..upstream };
        let Some(affinity) = &self.affinity else { return upstream.send(backend, request).await };
        let (first, is_encrypted) = (
            affinity.endpoint_index(backend, request.headers()),
            upstream.client_info.listener_key.is_encrypted,
        );
        let others: Vec<_> = affinity.tokens(request.headers()).map(str::to_owned).collect();
        let mut response = UpstreamRequest { sticky: Some(first), ..upstream }.send(backend, request).await;
        let served_by = response.extensions_mut().remove();
        let new = served_by
            .filter(|endpoint| first.and_then(|index| backend.endpoints.get(index)) != Some(endpoint));
        if let Some(cookie) =
            new.and_then(|endpoint| affinity.cookie(backend, endpoint, &others, is_encrypted))
        {
            response.headers_mut().append(SET_COOKIE, cookie);
        }
        response
    }
}

fn path_captures(target: &IngressRuleBackend, path: &str) -> Vec<String> {
    let Some(found) = target.pattern.as_ref().and_then(|pattern| pattern.captures(path.as_bytes())) else {
        return Vec::new();
    };
    let groups = found.iter().map(|group| group.map_or(&[][..], |group| group.as_bytes()));
    groups.map(|bytes| String::from_utf8_lossy(bytes).into_owned()).collect()
}

/// Expands `rewrite-target` and appends the request's query. Returns `None` if the path contains `..` and
/// could escape the target's directory; nginx resolves `..` before matching.
fn rewrite_uri(template: &NginxTemplate, variables: &TemplateVariables<'_>, uri: &Uri) -> Option<Uri> {
    let mut text = template.expand(variables);
    let path = text.split('?').next().unwrap_or_default();
    if form_decoded(path).split(['/', '\\', ';']).any(|segment| segment == "..") {
        return None;
    }
    if !template.is_url() && !text.starts_with('/') {
        text.insert(0, '/');
    }
    if let Some(query) = uri.query() {
        text = format!("{text}{}{query}", if text.contains('?') { '&' } else { '?' });
    }
    text.parse().ok()
}
