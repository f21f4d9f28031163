//! Applies the ingress-nginx options to a request and its response.

use std::net::SocketAddr;
use std::sync::Arc;

use http::header::{ORIGIN, SET_COOKIE};
use http::{HeaderMap, HeaderName, Method, Request, StatusCode, Uri};
use hyper::body::Incoming;

use super::NginxOptions;
use super::affinity::endpoint_for_key;
use super::read::check_host;
use crate::annotations::canary::CanaryBackend;
use crate::annotations::pattern::PathRegex;
use crate::annotations::template::{NginxTemplate, TemplateVariables};
use crate::backends::backend::Backend;
use crate::forwarding::response::{ProxyResponse, no_content, redirect_response, text_response};
use crate::forwarding::upstream_request::UpstreamRequest;
use crate::protocol::header_edits::HeaderEdits;
use crate::protocol::path::form_decoded;

/// The parts of the matching Ingress rule that the options use.
#[derive(Clone, Copy)]
pub(crate) struct MatchedRule<'r> {
    pub(crate) backend: &'r Arc<Backend>,
    pub(crate) canary: Option<&'r CanaryBackend>,
    /// The rule's compiled path, if it is a regular expression.
    pub(crate) pattern: Option<&'r PathRegex>,
}

/// The effect of the redirect and rewrite annotations on one request.
enum UriAction {
    Keep,
    Rewrite(Uri),
    Redirect {
        status: StatusCode,
        location: String,
    },
    /// The rewritten URI would be invalid, or could escape the target's directory.
    Reject,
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

    /// Chooses between a rule's backend and its canary. An affinity cookie comes before the canary's conditions.
    pub(crate) fn select_backend<'t>(
        &self,
        rule: MatchedRule<'t>,
        headers: &HeaderMap,
        sample: impl FnOnce() -> u64,
    ) -> &'t Arc<Backend> {
        let Some(canary) = rule.canary else { return rule.backend };

        if canary.policy.is_sticky
            && let Some(affinity) = &self.affinity
        {
            if affinity.endpoint_index(rule.backend, headers).is_some() {
                return rule.backend;
            }
            if affinity.endpoint_index(&canary.backend, headers).is_some() {
                return &canary.backend;
            }
        }
        if canary.policy.selects(headers, sample) { &canary.backend } else { rule.backend }
    }

    /// Handles a request that has passed access control: applies redirects and rewrites, then forwards it to
    /// the [selected](Self::select_backend) backend.
    pub(crate) async fn serve(
        &self,
        upstream: UpstreamRequest<'_>,
        rule: MatchedRule<'_>,
        backend: &Backend,
        mut request: Request<Incoming>,
    ) -> ProxyResponse {
        if self.is_preflight(&request) {
            return no_content();
        }

        // The variables describe the client's request, so all templates are expanded before it is rewritten.
        let origin = &upstream.client_info.origin;
        let captures = path_captures(rule, request.uri().path());
        let variables = TemplateVariables::new(origin, upstream.authority, &request, rule.backend);
        let variables = TemplateVariables { captures: &captures, ..variables };
        let host = self.upstream_host.as_ref().map(|template| template.expand(&variables));
        let prefix = self.forwarded_prefix.as_ref().map(|template| template.expand(&variables));
        let hash_key = self.hash_key.as_ref().map(|template| template.expand(&variables));
        let replacement = self.proxy_redirect.as_ref().map(|redirect| redirect.expand(&variables));

        match self.redirect_or_rewrite(&variables) {
            UriAction::Keep => {}
            UriAction::Rewrite(uri) => *request.uri_mut() = uri,
            UriAction::Redirect { status, location } => return redirect_response(status, &location),
            UriAction::Reject => {
                return text_response(StatusCode::BAD_REQUEST, "the path cannot be rewritten");
            }
        }
        if host.as_deref().is_some_and(|host| check_host(host).is_err()) {
            return text_response(StatusCode::BAD_REQUEST, "the host cannot be rewritten");
        }

        let edits = match prefix.and_then(|prefix| prefix.parse().ok()) {
            Some(prefix) => HeaderEdits::setting(HeaderName::from_static("x-forwarded-prefix"), prefix),
            None => HeaderEdits::default(),
        };
        let upstream = UpstreamRequest {
            edits: &[&edits],
            host_override: host.as_deref(),
            response_timeout: self.response_timeout.unwrap_or(upstream.response_timeout),
            body_limit: self.body_bytes,
            first_endpoint: hash_key.and_then(|key| endpoint_for_key(backend, &key)),
            bandwidth: self.bandwidth,
            ..upstream
        };
        let mut response = self.forward(upstream, backend, request).await;
        if let Some(replacement) = replacement {
            replacement.apply(response.headers_mut());
        }
        response
    }

    fn redirect_or_rewrite(&self, variables: &TemplateVariables<'_>) -> UriAction {
        if let Some(root) = &self.app_root
            && variables.uri.path() == "/"
        {
            return UriAction::Redirect { status: StatusCode::FOUND, location: root.expand(variables) };
        }
        if let Some(redirect) = &self.redirect {
            return UriAction::Redirect { status: redirect.status, location: redirect.url.expand(variables) };
        }

        let Some(template) = &self.rewrite else { return UriAction::Keep };
        let Some(uri) = rewrite_uri(template, variables) else { return UriAction::Reject };
        // As in nginx, a rewrite to a whole URL is a redirect.
        if uri.scheme().is_some() {
            return UriAction::Redirect { status: StatusCode::FOUND, location: uri.to_string() };
        }
        UriAction::Rewrite(uri)
    }

    /// Sends the request, to the endpoint of its affinity cookie if it has one.
    async fn forward(
        &self,
        upstream: UpstreamRequest<'_>,
        backend: &Backend,
        request: Request<Incoming>,
    ) -> ProxyResponse {
        let Some(affinity) = &self.affinity else { return upstream.send(backend, request).await };
        let first = affinity.endpoint_index(backend, request.headers());
        let is_encrypted = upstream.client_info.origin.is_https;
        let others: Vec<_> = affinity.tokens(request.headers()).map(str::to_owned).collect();
        let upstream = UpstreamRequest { first_endpoint: first, reports_endpoint: true, ..upstream };
        let mut response = upstream.send(backend, request).await;

        // The cookie is set only if the client had none, or if its endpoint did not take the request.
        let pinned = first.and_then(|index| backend.endpoints.get(index));
        if let Some(served_by) = response.extensions_mut().remove::<SocketAddr>()
            && pinned != Some(&served_by)
            && let Some(cookie) = affinity.cookie(backend, served_by, &others, is_encrypted)
        {
            response.headers_mut().append(SET_COOKIE, cookie);
        }
        response
    }
}

fn path_captures(rule: MatchedRule<'_>, path: &str) -> Vec<String> {
    let Some(found) = rule.pattern.and_then(|pattern| pattern.captures(path.as_bytes())) else {
        return Vec::new();
    };
    let groups = found.iter().map(|group| group.map_or(&[][..], |group| group.as_bytes()));
    groups.map(|bytes| String::from_utf8_lossy(bytes).into_owned()).collect()
}

/// Expands `rewrite-target` and appends the request's query, unless the target ends in `?`. Returns `None`
/// if the path contains `..` and could escape the target's directory; nginx resolves `..` before matching.
fn rewrite_uri(template: &NginxTemplate, variables: &TemplateVariables<'_>) -> Option<Uri> {
    let mut text = template.expand(variables);
    let path = text.split('?').next().unwrap_or_default();
    if form_decoded(path).split(['/', '\\', ';']).any(|segment| segment == "..") {
        return None;
    }
    if !template.is_url() && !text.starts_with('/') {
        text.insert(0, '/');
    }
    if template.drops_query() {
        text.pop();
    } else if let Some(query) = variables.uri.query() {
        text = format!("{text}{}{query}", if text.contains('?') { '&' } else { '?' });
    }
    text.parse().ok()
}
