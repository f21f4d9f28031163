//! Does with a request what a rule says.

use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Request, StatusCode, Uri};
use http_body::Body;
use hyper::body::Incoming;
use tokio::time::timeout;

use super::action::{Limits, Mirror, Target};
use super::copy::{Copier, copy};
use super::filter::{Origin, with_path};
use super::rule::Rule;
use crate::Backend;
use crate::errand::{Errand, too_late};
use crate::forward::{Answer, Forwarder, say};
use crate::head::{prepare, translate};
use crate::routes::host_name;
use crate::upstream::Sent;
use crate::visitor::Visitor;

impl Forwarder {
    /// The answer, and where it is from.
    pub(crate) async fn follow(
        &self,
        visitor: &Arc<Visitor>,
        host: &HeaderValue,
        rule: &Rule,
        mut request: Request<Incoming>,
    ) -> (Answer, Option<Arc<Backend>>) {
        let action = &rule.action;
        if let Some(answer) = redirect(visitor, host, rule, request.uri()) {
            return (answer, None);
        }
        let Some(Target { backend: Some(backend), edits, .. }) = action.target() else {
            let status = if action.is_grpc {
                StatusCode::SERVICE_UNAVAILABLE
            } else {
                StatusCode::INTERNAL_SERVER_ERROR
            };
            return (say(status, "the route has no valid backend"), None);
        };
        let edited = action.path.as_ref().map(|edit| edit.apply(request.uri().path(), rule.prefix()));
        if let Some(uri) = edited.and_then(|path| with_path(request.uri(), &path)) {
            *request.uri_mut() = uri;
        }
        let copies = action.mirrors.iter().filter(|mirror| mirror.wants_next());
        let copies = copies.filter_map(|mirror| self.mirror(visitor, host, mirror, &request)).collect();
        let (told, changes) = (action.host.as_deref(), [&action.edits.request, &edits.request]);
        let errand = Errand { told, edits: &changes, copies, ..self.errand(visitor, host) };
        let mut answer = within(action.limits, errand, backend, request).await;
        edits.response.apply(answer.headers_mut());
        action.edits.response.apply(answer.headers_mut());
        (answer, Some(backend.clone()))
    }

    /// Sends a copy, whose answer nobody reads; gives what to fill its body with, if it has one.
    fn mirror(
        &self,
        visitor: &Visitor,
        host: &HeaderValue,
        mirror: &Mirror,
        request: &Request<Incoming>,
    ) -> Option<Copier> {
        // More than these at a time would only be a second load.
        let slot = self.mirrors.clone().try_acquire_owned().ok()?;
        let (copier, body) = (!request.body().is_end_stream()).then(copy).unzip();
        let (mut head, body) = Request::new(Sent(body)).into_parts();
        (head.method, head.uri) = (request.method().clone(), request.uri().clone());
        (head.version, head.headers) = (request.version(), request.headers().clone());
        prepare(&mut head.headers, visitor, host);
        translate(&mut head, mirror.backend.http2)?;
        let (pool, backend) = (visitor.pool.clone(), mirror.backend.clone());
        tokio::spawn(timeout(self.config.response_timeout, async move {
            pool.send(&backend, Request::from_parts(head, body)).await;
            drop(slot);
        }));
        copier
    }
}

fn redirect(visitor: &Visitor, host: &HeaderValue, rule: &Rule, uri: &Uri) -> Option<Answer> {
    let redirect = rule.action.redirect.as_ref()?;
    let host = host_name(host.to_str().unwrap_or_default());
    let origin = Origin { scheme: visitor.scheme(), host: &host, port: visitor.door.port };
    let mut answer = say(redirect.status, "redirecting");
    if let Ok(location) = redirect.location(origin, uri, rule.prefix()).parse() {
        answer.headers_mut().insert(http::header::LOCATION, location);
    }
    rule.action.edits.response.apply(answer.headers_mut());
    Some(answer)
}

/// A rule's times replace the proxy's own; zero means no limit.
async fn within(
    limits: Limits,
    mut errand: Errand<'_>,
    backend: &Backend,
    request: Request<Incoming>,
) -> Answer {
    if limits != Limits::default() {
        errand.patience = Duration::MAX;
    }
    match [limits.request, limits.attempt].into_iter().flatten().filter(|limit| !limit.is_zero()).min() {
        Some(limit) => timeout(limit, errand.run(backend, request)).await.unwrap_or_else(|_| too_late()),
        None => errand.run(backend, request).await,
    }
}
