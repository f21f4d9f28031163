//! Applies the ingress-nginx options to a request and its response.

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
        let affinity = self.affinity.as_ref().filter(|_| canary.policy.is_sticky);
        let is_pinned = |backend| affinity.is_some_and(|it| it.endpoint_index(backend, headers).is_some());

        let is_canary = !is_pinned(rule.backend)
            && (is_pinned(&canary.backend) || canary.policy.selects(headers, sample));
        if is_canary { &canary.backend } else { rule.backend }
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
        let origin = &upstream.client_info.origin;
        let captures = path_captures(rule, request.uri().path());
        let variables = TemplateVariables::new(origin, upstream.authority, &request, rule.backend);
        let variables = TemplateVariables { captures: &captures, ..variables };
        let expand =
            |template: &Option<NginxTemplate>| template.as_ref().map(|template| template.expand(&variables));
        let host = expand(&self.upstream_host);
        let prefix = expand(&self.forwarded_prefix);
        let hash_key = expand(&self.hash_key);
        let replacement = self.proxy_redirect.as_ref().map(|redirect| redirect.expand(&variables));
        match self.redirect_or_rewrite(&variables) {
            Ok(Some(uri)) => *request.uri_mut() = uri,
            Ok(None) => {}
            Err(response) => return *response,
        }
        if host.as_deref().is_some_and(|host| check_host(host).is_err()) {
            return text_response(StatusCode::BAD_REQUEST, "the host cannot be rewritten");
        }
        let set_prefix = |prefix| HeaderEdits::setting(HeaderName::from_static("x-forwarded-prefix"), prefix);
        let edits = prefix.and_then(|prefix| prefix.parse().ok()).map(set_prefix).unwrap_or_default();
        let upstream = UpstreamRequest {
            edits: &[&edits],
            host_override: host.as_deref(),
            response_timeout: self.response_timeout.unwrap_or(upstream.response_timeout),
            body_limit: self.body_bytes,
            sticky: hash_key.map(|key| endpoint_for_key(backend, &key)),
            bandwidth: self.bandwidth,
            ..upstream
        };
        let mut response = self.forward(upstream, backend, request).await;
        if let Some(replacement) = replacement {
            replacement.apply(response.headers_mut());
        }
        response
    }

    /// Returns the rewritten URI, if any, or the response that replaces the backend's.
    fn redirect_or_rewrite(
        &self,
        variables: &TemplateVariables<'_>,
    ) -> Result<Option<Uri>, Box<ProxyResponse>> {
        let response = match (&self.app_root, &self.redirect, &self.rewrite) {
            (Some(root), ..) if variables.uri.path() == "/" => {
                redirect_response(StatusCode::FOUND, &root.expand(variables))
            }
            (_, Some((status, url)), _) => redirect_response(*status, &url.expand(variables)),
            (.., Some(template)) => match rewrite_uri(template, variables) {
                Some(url) if url.scheme().is_some() => redirect_response(StatusCode::FOUND, &url.to_string()),
                Some(path) => return Ok(Some(path)),
                None => text_response(StatusCode::BAD_REQUEST, "the path cannot be rewritten"),
            },
            _ => return Ok(None),
        };
        Err(response.into())
    }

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
