//! What tuning does to a request and its answer.

use http::header::{LOCATION, ORIGIN, SET_COOKIE};
use http::{HeaderMap, Method, Request, Response, StatusCode, Uri};
use http_body_util::{Either, Full};
use hyper::body::Incoming;

use super::{Template, Tuning, Variables};
use crate::Backend;
use crate::errand::Errand;
use crate::forward::{Answer, say};
use crate::gateway::form_decoded;
use crate::routes::Target;

pub(crate) fn redirect(status: StatusCode, location: &str) -> Answer {
    let Ok(location) = location.parse() else { return say(StatusCode::BAD_REQUEST, "invalid redirect") };
    let mut answer = say(status, "see the Location header");
    answer.headers_mut().insert(LOCATION, location);
    answer
}

impl Tuning {
    /// Whether the proxy answers it itself, for CORS.
    pub(crate) fn is_preflight<B>(&self, request: &Request<B>) -> bool {
        self.cors.is_some() && request.method() == Method::OPTIONS
    }

    /// What every answer to this request gets.
    pub(crate) fn cors_headers<B>(&self, request: &Request<B>) -> HeaderMap {
        self.cors.as_ref().map(|cors| cors.headers(request.headers().get(ORIGIN))).unwrap_or_default()
    }

    /// Answers a request that was admitted.
    pub(crate) async fn serve(
        &self,
        errand: Errand<'_>,
        target: &Target,
        mut request: Request<Incoming>,
    ) -> Answer {
        if self.is_preflight(&request) {
            let mut answer = Response::new(Either::Right(Full::default()));
            *answer.status_mut() = StatusCode::NO_CONTENT;
            return answer;
        }
        let (uri, captures) = (request.uri().clone(), captures(target, request.uri().path()));
        let variables = Variables { captures: &captures, ..Variables::of(errand.visitor, errand.host, &uri) };
        match (&self.app_root, &self.redirect, &self.rewrite) {
            (Some(root), ..) if uri.path() == "/" => return redirect(StatusCode::FOUND, root),
            (_, Some((status, url)), _) => return redirect(*status, &url.expand(&variables)),
            (.., Some(template)) => match rewritten(template, &variables, &uri) {
                Some(url) if url.scheme().is_some() => return redirect(StatusCode::FOUND, &url.to_string()),
                Some(path) => *request.uri_mut() = path,
                None => return say(StatusCode::BAD_REQUEST, "the path cannot be rewritten"),
            },
            _ => {}
        }
        if let Some(prefix) = &self.forwarded_prefix {
            request.headers_mut().insert("x-forwarded-prefix", prefix.clone());
        }
        self.forward(errand, &target.backend, request).await
    }

    async fn forward(&self, errand: Errand<'_>, backend: &Backend, request: Request<Incoming>) -> Answer {
        let (told, patience) =
            (self.upstream_host.as_deref(), self.response_timeout.unwrap_or(errand.patience));
        let errand = Errand { told, patience, limit: self.body_bytes, ..errand };
        let Some(affinity) = &self.affinity else { return errand.run(backend, request).await };
        let (first, is_encrypted) =
            (affinity.endpoint(backend, request.headers()), errand.visitor.door.is_encrypted);
        let others: Vec<_> = affinity.tokens(request.headers()).map(str::to_owned).collect();
        let mut answer = Errand { sticky: Some(first), ..errand }.run(backend, request).await;
        let answered = answer.extensions_mut().remove();
        let new =
            answered.filter(|endpoint| first.and_then(|at| backend.endpoints.get(at)) != Some(endpoint));
        if let Some(cookie) =
            new.and_then(|endpoint| affinity.cookie(backend, endpoint, &others, is_encrypted))
        {
            answer.headers_mut().append(SET_COOKIE, cookie);
        }
        answer
    }
}

fn captures(target: &Target, path: &str) -> Vec<String> {
    let Some(found) = target.pattern.as_ref().and_then(|pattern| pattern.captures(path.as_bytes())) else {
        return Vec::new();
    };
    let groups = found.iter().map(|group| group.map_or(&[][..], |group| group.as_bytes()));
    groups.map(|bytes| String::from_utf8_lossy(bytes).into_owned()).collect()
}

/// With the query of the request. None if it could lead out of the target's directory: nginx resolves `..` before it matches.
fn rewritten(template: &Template, variables: &Variables<'_>, uri: &Uri) -> Option<Uri> {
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
