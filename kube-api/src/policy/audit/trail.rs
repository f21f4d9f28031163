//! The events of one request.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use http::Response;
use http::request::Parts;
use kube_api_clock::Clock;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::body::Body;
use kube_api_storage::request::{RequestInfo, Verb};
use kube_api_storage::user::User;
use prometheus_client::registry::Registry;
use tokio::runtime::Handle;

use super::metrics::AuditMetrics;
use super::policy::Scope;
use super::{AuditSink, Event, Level, Policy, ResponseStatus, Stage};
use crate::policy::admission::AuditAnnotations;
use crate::policy::auth::{Question, Verdict};

mod object;
mod sender;

#[cfg(test)]
pub(super) use sender::event;

/// Bytes of an answer's body that an event has, and of one that only says how a request ended.
const MAX_OBJECT: usize = 3 * 1024 * 1024;
const MAX_STATUS: usize = 64 * 1024;

/// What a server does about audit.
#[derive(Debug)]
pub(crate) struct Auditing {
    policy: Policy,
    sink: Arc<dyn AuditSink>,
    metrics: AuditMetrics,
    clock: Clock,
}

/// What is known of a request so far; nothing if nobody wants to know. One that is dropped before its end says so.
#[derive(Debug, Default)]
pub(crate) struct Trail(Option<Box<Open>>);

#[derive(Debug)]
struct Open {
    auditing: Arc<Auditing>,
    event: Event,
    scope: Scope,
    /// Whether it is known who asks.
    is_known: bool,
}

impl Auditing {
    pub(crate) fn new(
        policy: Policy,
        sink: Arc<dyn AuditSink>,
        clock: Clock,
        registry: &mut Registry,
    ) -> Self {
        let metrics = AuditMetrics::register(registry, &sink);
        Self { policy, sink, metrics, clock }
    }

    /// Begins with what a request says, and who sends it if that is known.
    ///
    /// # Errors
    /// The request must not go on, since nobody would know of it.
    pub(crate) async fn begin(
        self: &Arc<Self>,
        id: &str,
        parts: &Parts,
        info: Option<&RequestInfo>,
        user: Result<&User, &Error>,
    ) -> Result<Trail> {
        let sender = user.ok().cloned().unwrap_or_default();
        let method = || parts.method.as_str().to_ascii_lowercase();
        let plain = || Cow::Owned(Question::of_path(&sender, &method(), parts.uri.path()).attributes.info);
        let info = info.map_or_else(plain, Cow::Borrowed);
        let scope = self.policy.scope(&sender, &info);
        self.metrics.level(scope.level);
        if scope.level == Level::None {
            return Ok(Trail::default());
        }
        let mut event = sender::event(id, parts, &info, self.clock.now());
        (event.level, event.user) = (scope.level, sender);
        let mut open = Box::new(Open { auditing: Arc::clone(self), event, scope, is_known: user.is_ok() });
        if user.is_err() {
            // What was received is not told apart, since it is answered at once.
            let message = sender::attempts(parts);
            open.event.response_status = Some(ResponseStatus { message, ..ResponseStatus::default() });
        } else if let Err(error) = open.make(Stage::RequestReceived).await {
            self.metrics.rejected.inc();
            tracing::error!(%error, "rejecting request: failed to record its audit event");
            return Err(Error::internal("failed to store audit event"));
        }
        Ok(Trail(Some(open)))
    }
}

impl Open {
    async fn make(&mut self, stage: Stage) -> Result<(), super::AuditError> {
        if !self.scope.has(stage) {
            return Ok(());
        }
        let event = &mut self.event;
        event.stage = stage;
        event.stage_timestamp = match stage {
            Stage::RequestReceived => event.request_received_timestamp,
            _ => self.auditing.clock.now(),
        };
        self.auditing.metrics.events.inc();
        self.auditing.sink.record(event).await
    }

    /// Takes over how the request ended, and the answer's body if that is wanted.
    async fn answer(&mut self, response: Response<Body>) -> Response<Body> {
        let (mut parts, body) = response.into_parts();
        let whole = self.scope.level == Level::RequestResponse;
        let ended = !parts.status.is_success() || self.event.verb == Verb::Delete.as_str();
        let limit = if whole { MAX_OBJECT } else { MAX_STATUS };
        let (body, seen) = if whole || ended { body.seen(limit) } else { (body, None) };
        let is_cut = whole && seen.is_none() && http_body::Body::size_hint(&body).upper().is_some();
        // What begins so is an object from the store.
        let object = match seen
            .filter(|seen| whole || !parts.status.is_success() || !seen.starts_with(b"{\"kind\":"))
        {
            Some(seen) => object::decoded(&parts.headers, &seen).await,
            None => None,
        };
        let status = object.as_ref().filter(|object| object["kind"] == "Status");
        let code = parts.status.as_u16();
        self.event.response_status = Some(match self.event.response_status.take() {
            Some(attempts) => ResponseStatus { code, ..attempts },
            None => ResponseStatus::new(code, status),
        });
        if let Some(AuditAnnotations(annotations)) = parts.extensions.get_mut() {
            self.event.annotations.append(&mut annotations.clone());
        }
        if is_cut {
            self.event.annotations.insert("audit.k8s.io/truncated".to_owned(), "true".to_owned());
        }
        let object = object.filter(|_| whole && self.event.object_ref.is_some());
        self.event.response_object =
            object.map(|object| object::shown(object, self.scope.omits_managed_fields));
        Response::from_parts(parts, body)
    }
}

impl Trail {
    /// The request is made for somebody else.
    pub(crate) fn acts_as(&mut self, user: &User, constraint: Option<String>) {
        if let Some(open) = &mut self.0 {
            open.event.impersonated_user = Some(user.clone());
            open.event.impersonation_constraint = constraint;
        }
    }

    /// An authorizer has decided.
    pub(crate) fn judged(&mut self, verdict: &Verdict) {
        let Some(open) = &mut self.0 else { return };
        let decision = if verdict.is_allowed() { "allow" } else { "forbid" };
        for (key, value) in [("decision", decision), ("reason", verdict.reason())] {
            open.event.annotations.insert(format!("authorization.k8s.io/{key}"), value.to_owned());
        }
    }

    /// Whether an event has the answer's body, which is to be readable then.
    pub(crate) fn wants_answer(&self) -> bool {
        self.0.as_ref().is_some_and(|open| open.scope.level == Level::RequestResponse)
    }

    /// The body is there.
    pub(crate) async fn asked(&mut self, parts: &Parts, body: &Bytes) {
        if let Some(open) = &mut self.0 {
            object::asked(&mut open.event, &parts.headers, body, open.scope).await;
        }
    }

    /// There is an answer. One that `lasts` ends later.
    pub(crate) async fn answered(mut self, response: Response<Body>, lasts: bool) -> Response<Body> {
        let Some(open) = &mut self.0 else { return response };
        let response = open.answer(response).await;
        // What is lost is said by the sink, and the answer is given all the same.
        if !open.is_known {
            let _ = open.make(Stage::ResponseStarted).await;
        } else if lasts {
            let _ = open.make(Stage::ResponseStarted).await;
            return response.map(|body| body.holding(Some(self)));
        } else {
            let _ = open.make(Stage::ResponseComplete).await;
        }
        self.0 = None;
        response
    }
}

/// Says how a request has ended whose answer is complete, or whose client has gone.
impl Drop for Trail {
    fn drop(&mut self) {
        let Some(mut open) = self.0.take() else { return };
        let panics = std::thread::panicking();
        let early = |code, message: &str| {
            let status = ResponseStatus { code, ..ResponseStatus::default() };
            ResponseStatus { message: message.to_owned(), ..status }
        };
        if panics {
            open.event.response_status = Some(early(500, "APIServer panic'd"));
        }
        open.event.response_status.get_or_insert_with(|| early(200, "Connection closed early"));
        let stage = if panics { Stage::Panic } else { Stage::ResponseComplete };
        match Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn(async move { open.make(stage).await })),
            Err(_) => tracing::error!("dropping audit event: server has shut down"),
        }
    }
}
