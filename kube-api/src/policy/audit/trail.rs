//! Builds and records the audit events of one request.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http::{Response, StatusCode};
use kube_api_http::body::Body;
use kube_api_http::request::{RequestInfo, Verb};
use kube_api_http::user::User;
use kube_api_schema::error::{Error, Result};
use kube_shared_base::Clock;
use prometheus_client::registry::Registry;
use tokio::runtime::Handle;

use super::metrics::AuditMetrics;
use super::policy::RequestAuditConfig;
use super::{AuditSink, Event, LatencyTracker, Level, Policy, ResponseStatus, Stage};
use crate::policy::admission::{AuditAnnotations, PATCH_ANNOTATION_PREFIX};
use crate::policy::auth::{Decision, Request};

mod identity;
mod object;
mod request_head;

pub(crate) use identity::SubmittedIdentity;
#[cfg(test)]
pub(super) use request_head::event;

/// The maximum bytes of a response body to capture: for a full response object, and for a `Status` only.
const MAX_OBJECT_BYTES: usize = 3 * 1024 * 1024;
const MAX_STATUS_BYTES: usize = 64 * 1024;

/// A server's audit policy, sink and metrics.
#[derive(Debug)]
pub(crate) struct Auditor {
    policy: Policy,
    sink: Arc<dyn AuditSink>,
    metrics: AuditMetrics,
    clock: Clock,
}

/// The audit state of one request, empty if the request is not audited. Dropping it early still records the
/// final event.
#[derive(Debug, Default)]
pub(crate) struct AuditContext(Option<Box<AuditedRequestState>>);

#[derive(Debug)]
struct AuditedRequestState {
    auditor: Arc<Auditor>,
    event: Event,
    config: RequestAuditConfig,
    /// Whether the request was authenticated.
    is_authenticated: bool,
    latency: Arc<LatencyTracker>,
    submitted: Option<SubmittedIdentity>,
}

impl Auditor {
    pub(crate) fn new(
        policy: Policy,
        sink: Arc<dyn AuditSink>,
        clock: Clock,
        registry: &mut Registry,
    ) -> Self {
        let metrics = AuditMetrics::register(registry, &sink);
        Self { policy, sink, metrics, clock }
    }

    /// Resolves when the sink has failed for good.
    pub(crate) fn failure(&self) -> impl Future<Output = ()> + Send + use<> {
        let sink = Arc::clone(&self.sink);
        async move { sink.failed().await }
    }

    /// Starts auditing a request, given its head and its authentication result.
    ///
    /// # Errors
    /// Fails if the first event cannot be recorded. The request must then be rejected, because it would go
    /// unaudited.
    pub(crate) async fn begin(
        self: &Arc<Self>,
        id: &str,
        parts: &Parts,
        info: Option<&RequestInfo>,
        user: Result<&User, &Error>,
        latency: &Arc<LatencyTracker>,
    ) -> Result<AuditContext> {
        let sender = user.ok().cloned().unwrap_or_default();
        let info = match info {
            Some(info) => Cow::Borrowed(info),
            None => {
                let method = parts.method.as_str().to_ascii_lowercase();
                Cow::Owned(Request::of_path(&sender, &method, parts.uri.path()).info)
            }
        };

        let config = self.policy.audit_config(&sender, &info);
        self.metrics.record_level(config.level);
        if config.level == Level::None {
            return Ok(AuditContext::default());
        }

        let mut event = request_head::event(id, parts, &info, self.clock.now());
        event.level = config.level;
        event.user = sender;
        let mut active = Box::new(AuditedRequestState {
            auditor: Arc::clone(self),
            event,
            config,
            is_authenticated: user.is_ok(),
            latency: Arc::clone(latency),
            submitted: None,
        });
        // An unauthenticated request gets its response immediately, so it has no separate `RequestReceived` event.
        if user.is_ok()
            && let Err(error) = active.emit(Stage::RequestReceived).await
        {
            self.metrics.rejected.inc();
            tracing::error!(%error, "rejecting request: failed to record its audit event");
            return Err(Error::internal("failed to store audit event"));
        }
        Ok(AuditContext(Some(active)))
    }
}

impl AuditedRequestState {
    async fn emit(&mut self, stage: Stage) -> Result<(), super::AuditError> {
        if !self.config.records_stage(stage) {
            return Ok(());
        }
        let event = &mut self.event;
        event.stage = stage;
        event.stage_timestamp = match stage {
            Stage::RequestReceived => event.request_received_timestamp,
            _ => self.auditor.clock.now(),
        };
        if let (Some(submitted), Some(target)) = (&self.submitted, &mut event.object_ref) {
            submitted.fill(target);
        }
        if stage == Stage::ResponseComplete {
            event.annotations.extend(self.latency.annotations());
        }
        self.auditor.metrics.events.inc();
        self.auditor.sink.record(event).await
    }

    /// Captures the response status, and the response body if the audit level includes it.
    async fn capture_response(&mut self, response: Response<Body>) -> Response<Body> {
        let (mut parts, body) = response.into_parts();
        let captures_body = self.config.level == Level::RequestResponse;
        let is_failure = !parts.status.is_success();

        // Every level records a `Status` body, which is the response to a failure and to some deletes.
        let may_be_status = is_failure || self.event.verb == Verb::Delete.as_str();
        let limit = if captures_body { MAX_OBJECT_BYTES } else { MAX_STATUS_BYTES };
        let (body, captured) = if captures_body || may_be_status { body.peek(limit) } else { (body, None) };
        let is_truncated =
            captures_body && captured.is_none() && http_body::Body::size_hint(&body).upper().is_some();

        // A deleted object need not be decoded to see that it is not a `Status`.
        let object = match captured {
            Some(captured) if captures_body || is_failure || !is_other_kind_than_status(&captured) => {
                object::decode_response(&parts.headers, &captured).await
            }
            _ => None,
        };
        let status = object.as_ref().filter(|object| object["kind"] == "Status");
        self.event.response_status = Some(ResponseStatus::new(parts.status.as_u16(), status));

        if let Some(AuditAnnotations(annotations)) = parts.extensions.get_mut() {
            self.event.annotations.append(&mut annotations.clone());
        }
        // A patch holds parts of the object, which may be a Secret.
        if self.config.level == Level::Metadata {
            self.event.annotations.retain(|key, _| !key.starts_with(PATCH_ANNOTATION_PREFIX));
        }
        if is_truncated {
            self.event.annotations.insert("audit.k8s.io/truncated".to_owned(), "true".to_owned());
        }

        if captures_body && self.event.object_ref.is_some() {
            self.event.response_object = object.map(|object| object::prepare_for_audit(object, self.config));
        }
        Response::from_parts(parts, body)
    }
}

/// Whether a body is JSON that starts with a kind other than `Status`.
fn is_other_kind_than_status(body: &[u8]) -> bool {
    body.starts_with(br#"{"kind":"#) && !body.starts_with(br#"{"kind":"Status","#)
}

impl AuditContext {
    /// Records the impersonated user.
    pub(crate) fn record_impersonation(&mut self, user: &User, constraint: Option<String>) {
        if let Some(active) = &mut self.0 {
            active.event.impersonated_user = Some(user.clone());
            active.event.impersonation_constraint = constraint;
        }
    }

    /// Records the authorization decision and its reason as annotations.
    pub(crate) fn record_authorization(&mut self, decision: &Decision) {
        let Some(active) = &mut self.0 else { return };
        let outcome = if decision.is_allowed() { "allow" } else { "forbid" };
        let annotations = &mut active.event.annotations;
        annotations.insert("authorization.k8s.io/decision".to_owned(), outcome.to_owned());
        annotations.insert("authorization.k8s.io/reason".to_owned(), decision.reason().to_owned());
    }

    /// Whether the event includes the response body, which must then be in a readable encoding.
    pub(crate) fn needs_response_body(&self) -> bool {
        self.0.as_ref().is_some_and(|active| active.config.level == Level::RequestResponse)
    }

    /// Records the request body, and adds a [`SubmittedIdentity`] to the extensions of a create or update.
    pub(crate) async fn record_request_body(&mut self, parts: &mut Parts, body: &Bytes) {
        let Some(active) = &mut self.0 else { return };
        if matches!(active.event.verb.as_str(), "create" | "update") {
            parts.extensions.insert(active.submitted.get_or_insert_default().clone());
        }
        object::record_request_body(&mut active.event, &parts.headers, body, active.config).await;
    }

    /// Records the response. For a long-running request, the `ResponseComplete` event follows when the body ends.
    pub(crate) async fn record_response(
        mut self,
        response: Response<Body>,
        is_long_running: bool,
    ) -> Response<Body> {
        let Some(active) = &mut self.0 else { return response };
        let response = active.capture_response(response).await;

        // A request that failed authentication has a single event, at the `ResponseStarted` stage.
        let is_streaming = active.is_authenticated && is_long_running;
        let is_complete = active.is_authenticated && !is_long_running;
        let stage = if is_complete { Stage::ResponseComplete } else { Stage::ResponseStarted };

        // Ignore errors: the sink reports lost events itself, and the response is sent regardless.
        let _ = active.emit(stage).await;

        if is_streaming {
            // The body drops the context when it ends, which records the final event.
            return response.map(|body| body.with_guard(Some(self)));
        }
        self.finish();
        response
    }

    /// Ends the audit of a request whose final event has been recorded, so that `Drop` does not record another.
    fn finish(mut self) {
        self.0 = None;
    }
}

/// Records the final event of a request whose response has ended, whose client has disconnected, or whose
/// handler panicked.
impl Drop for AuditContext {
    fn drop(&mut self) {
        let Some(mut active) = self.0.take() else { return };
        let is_panicking = std::thread::panicking();

        let event = &mut active.event;
        if is_panicking {
            event.response_status =
                Some(status_with_message(StatusCode::INTERNAL_SERVER_ERROR, "APIServer panic'd"));
        } else if event.response_status.is_none() {
            let status = if event.verb == Verb::Watch.as_str() {
                status_with_message(StatusCode::OK, "Connection closed early")
            } else {
                abandoned_status()
            };
            event.response_status = Some(status);
        }

        // A destructor cannot wait for the sink, so a task records the event.
        let Ok(runtime) = Handle::try_current() else {
            tracing::error!("dropping audit event: server has shut down");
            return;
        };
        let stage = if is_panicking { Stage::Panic } else { Stage::ResponseComplete };
        runtime.spawn(async move { active.emit(stage).await });
    }
}

fn status_with_message(code: StatusCode, message: &str) -> ResponseStatus {
    ResponseStatus { code: code.as_u16(), message: message.to_owned(), ..ResponseStatus::default() }
}

/// Returns the status of a request that was cancelled before its response. It is a failure, because a success
/// would hide that a write may not have happened.
fn abandoned_status() -> ResponseStatus {
    ResponseStatus {
        status: "Failure".to_owned(),
        message: "Timeout: request did not complete within requested timeout - context canceled".to_owned(),
        reason: "Timeout".to_owned(),
        details: Some(serde_json::json!({})),
        code: StatusCode::GATEWAY_TIMEOUT.as_u16(),
        ..ResponseStatus::default()
    }
}
