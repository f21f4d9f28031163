//! One request: to an endpoint and back.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::header::{CONNECTION, HOST, HeaderValue, UPGRADE};
use http::{Method, Request, Response, StatusCode, request};
use http_body::Body;
use http_body_util::{BodyExt, Either, Full, LengthLimitError, Limited};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use tokio::time::timeout;

use crate::Backend;
use crate::forward::{Answer, say};
use crate::gateway::{Copier, Edits, Tee};
use crate::head::{prepare, strip, translate, wanted_upgrade};
use crate::upstream::Sent;
use crate::visitor::Visitor;

/// How a request is to be sent on.
pub(crate) struct Errand<'a> {
    pub(crate) visitor: &'a Arc<Visitor>,
    /// As the client calls the server.
    pub(crate) host: &'a HeaderValue,
    /// What the endpoint is told instead.
    pub(crate) told: Option<&'a str>,
    /// What is changed in its head at last: what a client names as between neighbours goes before.
    pub(crate) edits: &'a [&'a Edits],
    /// The time for an endpoint to begin its answer. It begins anew if some of the request's body has passed in it.
    pub(crate) patience: Duration,
    /// Who gets a copy of the body.
    pub(crate) copies: Vec<Copier>,
    /// The most bytes that the body may have.
    pub(crate) limit: Option<u64>,
    /// The index of the endpoint to try first, if the client sticks to one; the answer then has the endpoint among its extensions.
    pub(crate) sticky: Option<Option<usize>>,
}

/// Set by every part of a body that passes.
type Moved = Arc<AtomicBool>;

impl Errand<'_> {
    /// Sends a request to one of the endpoints.
    pub(crate) async fn run(self, backend: &Backend, mut request: Request<Incoming>) -> Answer {
        if backend.endpoints.is_empty() {
            return say(StatusCode::SERVICE_UNAVAILABLE, "the service has no endpoints");
        }
        if self.limit.is_some_and(|limit| request.body().size_hint().lower() > limit) {
            return too_large();
        }
        let protocol = wanted_upgrade(&request);
        let upgrade = protocol.is_some().then(|| hyper::upgrade::on(&mut request));
        let (mut head, body) = request.into_parts();
        if head.method == Method::CONNECT || self.rewrite(&mut head, protocol, backend).is_none() {
            return say(StatusCode::BAD_REQUEST, "the request cannot be proxied");
        }
        let (body, moved) = watched(body, self.copies);
        let (body, exceeded) = limited(body, self.limit);
        let request = Request::from_parts(head, body);
        let mut sent = pin!(self.visitor.pool.send_to(backend, self.sticky.flatten(), request));
        loop {
            match timeout(self.patience, sent.as_mut()).await {
                Ok(Some((mut response, endpoint))) => {
                    self.sticky.inspect(|_| _ = response.extensions_mut().insert(endpoint));
                    return finish(response, upgrade, self.visitor);
                }
                Ok(None) if exceeded.as_ref().is_some_and(|is| is.load(Ordering::Relaxed)) => {
                    return too_large();
                }
                Ok(None) => return say(StatusCode::BAD_GATEWAY, "the service is unreachable"),
                Err(_) if moved.as_ref().is_some_and(|moved| moved.swap(false, Ordering::Relaxed)) => {}
                Err(_) => return too_late(),
            }
        }
    }

    fn rewrite(
        &self,
        head: &mut request::Parts,
        upgrade: Option<HeaderValue>,
        backend: &Backend,
    ) -> Option<()> {
        prepare(&mut head.headers, self.visitor, self.host);
        if let Some(told) = self.told {
            head.headers.insert(HOST, told.parse().ok()?);
        }
        self.edits.iter().for_each(|edits| edits.apply(&mut head.headers));
        if let Some(protocol) = upgrade {
            head.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
            head.headers.insert(UPGRADE, protocol);
        }
        translate(head, backend.http2)
    }
}

pub(crate) fn too_late() -> Answer {
    say(StatusCode::GATEWAY_TIMEOUT, "the service timed out")
}

fn too_large() -> Answer {
    say(StatusCode::PAYLOAD_TOO_LARGE, "the request body is too large")
}

/// A body that fails beyond the limit, and what is set when it has.
fn limited(body: Sent, limit: Option<u64>) -> (Sent, Option<Arc<AtomicBool>>) {
    let Some(limit) = limit.filter(|_| body.0.is_some()) else { return (body, None) };
    let exceeded = Arc::<AtomicBool>::default();
    let noted = exceeded.clone();
    let body = Limited::new(body, usize::try_from(limit).unwrap_or(usize::MAX)).map_err(move |error| {
        noted.store(error.is::<LengthLimitError>(), Ordering::Relaxed);
        error
    });
    (Sent(Some(body.boxed_unsync())), Some(exceeded))
}

fn watched(body: Incoming, copies: Vec<Copier>) -> (Sent, Option<Moved>) {
    if body.is_end_stream() {
        return (Sent::default(), None);
    }
    let moved = Moved::default();
    (Sent(Some(Tee::new(body, copies, moved.clone()).boxed_unsync())), Some(moved))
}

fn finish(mut response: Response<Incoming>, client: Option<OnUpgrade>, visitor: &Arc<Visitor>) -> Answer {
    // An endpoint's HTTP/1.0 would end the client's connection too.
    *response.version_mut() = http::Version::HTTP_11;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        strip(response.headers_mut());
        return response.map(Either::Left);
    }
    let Some(client) = client else {
        return say(StatusCode::BAD_GATEWAY, "the service switched protocols without an upgrade request");
    };
    tokio::spawn(tunnel(client, hyper::upgrade::on(&mut response), visitor.clone()));
    response.map(|_| Either::Right(Full::default()))
}

async fn tunnel(client: OnUpgrade, endpoint: OnUpgrade, _counted: Arc<Visitor>) {
    if let Ok((client, endpoint)) = tokio::try_join!(client, endpoint) {
        // Either side may end as it likes; there is nobody to tell.
        let _ = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(endpoint)).await;
    }
}
