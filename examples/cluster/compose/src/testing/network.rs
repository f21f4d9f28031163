//! The simulated network in front of the API server. Every in-process request passes through it.

use std::collections::BTreeSet;
use std::mem::DropGuard;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{Method, Request, Response, StatusCode};
use kube_api::request::{RequestInfo, Verb};
use kube_api::{ApiServer, Body, Clock, User};
use kube_store::Revision;
use parking_lot::Mutex;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::LoggedRequest;
use super::bounded_log::BoundedLog;
use super::faults::FaultEffect;
use super::injector::FaultInjector;
use super::refusals::RefusalLog;
use super::requests::PendingRequest;
use super::sequencer::Sequencer;
use super::served::later_version_hint;
use crate::clients::{FromCustomController, InProcessTransport, status, status_response, unavailable};

const EXPIRED: &str = "too old resource version";

/// The request extension that marks the code under test.
#[derive(Clone, Copy)]
pub(super) struct UnderTest;

/// Orders all requests, and simulates API server restarts. Requests of the code under test are also logged
/// and subject to faults.
#[derive(Debug)]
pub(super) struct TestNetwork {
    pub(super) sequencer: Sequencer,
    pub(super) faults: FaultInjector,
    pub(super) requests: BoundedLog<LoggedRequest>,
    pub(super) refusals: RefusalLog,
    /// The API server and the clock, which are created after the network.
    pub(super) server: OnceLock<(ApiServer, Clock)>,
    /// Cancelling this token closes the watches of the code under test.
    test_watches: Mutex<CancellationToken>,
    restart: Mutex<RestartState>,
}

#[derive(Debug, Default)]
struct RestartState {
    /// The number of restarts in progress.
    in_progress: usize,
    /// Cancelling this token closes all streaming responses.
    connections: CancellationToken,
    /// The store revision at the last restart. A restarted server has no watch history before it.
    revision: Revision,
    /// The watches that have expired since the last restart. Each expires only once, because the real watch
    /// cache still lists an idle kind at its old revision.
    expired: BTreeSet<ResumedWatch>,
}

/// A watch that continues from a `resourceVersion`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ResumedWatch {
    user: String,
    path: String,
    version: Revision,
}

/// A request with a buffered body, and the transport to the API server.
struct Call {
    user: User,
    parts: Parts,
    body: Bytes,
    info: Option<RequestInfo>,
    next: InProcessTransport,
}

impl TestNetwork {
    pub(super) fn new(sequencer: Sequencer, log_limit: usize) -> Self {
        Self {
            sequencer,
            faults: FaultInjector::default(),
            requests: BoundedLog::new(log_limit),
            refusals: RefusalLog::default(),
            server: OnceLock::new(),
            test_watches: Mutex::default(),
            restart: Mutex::default(),
        }
    }

    pub(super) fn wrap_transport(self: Arc<Self>, next: InProcessTransport) -> InProcessTransport {
        Arc::new(move |user, request| {
            let network = self.clone();
            let next = next.clone();
            let (parts, body) = request.into_parts();
            Box::pin(async move {
                // Collecting the body does not block, because a client's request body is already in memory.
                let body = body.collect_bytes().await.unwrap_or_default();
                let query = parts.uri.query().unwrap_or_default();
                let info = RequestInfo::parse(&parts.method, parts.uri.path(), query).ok();
                network.send(Call { user, parts, body, info, next }).await
            })
        })
    }

    pub(super) fn drop_watches(&self) {
        std::mem::take(&mut *self.test_watches.lock()).cancel();
    }

    /// Closes all connections, and refuses requests for `downtime`. Cancel safe.
    pub(super) async fn restart(&self, revision: Revision, downtime: Duration) {
        {
            let mut state = self.restart.lock();
            state.connections.cancel();
            *state = RestartState { in_progress: state.in_progress + 1, revision, ..RestartState::default() };
        }
        let _end_restart = DropGuard::new(&self.restart, |restart| restart.lock().in_progress -= 1);
        tokio::time::sleep(downtime).await;
    }

    async fn wait_for_turn(&self, call: &Call) {
        let description = format!("{} {} {}", call.user.name, call.parts.method, call.parts.uri);
        self.sequencer.turn(description, call.body.clone()).await;
    }

    /// Faults are matched only after the request's turn has come, because the order of arrival is random.
    async fn send(&self, call: Call) -> Response<Body> {
        self.wait_for_turn(&call).await;

        if call.parts.extensions.get::<UnderTest>().is_some()
            && let Some(info) = call.info.clone()
            && let Some((api, clock)) = self.server.get()
        {
            return self.send_for_test(call, &info, api, clock).await;
        }
        self.send_for_component(call).await
    }

    /// Logs a request of the code under test, and forwards it subject to faults.
    async fn send_for_test(
        &self,
        call: Call,
        info: &RequestInfo,
        api: &ApiServer,
        clock: &Clock,
    ) -> Response<Body> {
        let request = LoggedRequest::new(clock.now(), &call.user.name, info, &call.body);
        let mut pending = PendingRequest { request, log: &self.requests };

        // The token is taken first, so that `drop_watches` also closes a watch that is still being opened.
        let watches = if info.verb == Verb::Watch { Some(self.test_watches.lock().clone()) } else { None };

        let response = self.forward_with_faults(call, &mut pending.request).await;
        let response = explain_not_found(api, info, response);
        pending.request.code = response.status().as_u16();
        let response = self.refusals.observe(&pending.request, response).await;

        match watches {
            Some(watches) => response.map(|body| body.until_cancelled(watches)),
            None => response,
        }
    }

    /// Forwards a request without faults. A refusal is recorded only if the component is a custom controller.
    async fn send_for_component(&self, call: Call) -> Response<Body> {
        let mut custom_request = None;
        if call.parts.extensions.get::<FromCustomController>().is_some()
            && let Some(info) = &call.info
            && let Some((_, clock)) = self.server.get()
        {
            custom_request = Some(LoggedRequest::new(clock.now(), &call.user.name, info, &call.body));
        }

        let is_write = call.parts.method != Method::GET;
        let response = self.forward(call).await;
        if is_write {
            // Otherwise a component would receive the response and the watch event in a random order.
            self.sequencer.settle().await;
        }

        match custom_request {
            Some(request) => self.refusals.observe(&request, response).await,
            None => response,
        }
    }

    async fn forward_with_faults(&self, call: Call, request: &mut LoggedRequest) -> Response<Body> {
        // A request during a restart fails anyway, so it does not use up a fault.
        let is_up = self.restart.lock().in_progress == 0;
        let triggered = if is_up { self.faults.trigger(request) } else { None };
        let Some((index, fault)) = triggered else {
            return self.forward(call).await;
        };
        request.is_faulted = true;

        if !fault.is_after_commit {
            if let Some(failure) = apply_effect(fault.effect, request).await {
                return failure;
            }
            // The request's turn has passed during the delay.
            self.wait_for_turn(&call).await;
            return self.forward(call).await;
        }

        let response = self.forward(call).await;
        if response.status().is_success() {
            return apply_effect(fault.effect, request).await.unwrap_or(response);
        }

        // Nothing was committed, so the fault is kept for a later write.
        self.faults.restore(index);
        request.is_faulted = false;
        response
    }

    async fn forward(&self, call: Call) -> Response<Body> {
        let connections = {
            let mut restart = self.restart.lock();
            if restart.in_progress > 0 {
                return unavailable("the API server is restarting");
            }
            if restart.expires(&call) {
                return expired_watch();
            }
            restart.connections.clone()
        };
        let response = (call.next)(call.user, Request::from_parts(call.parts, call.body.into())).await;
        response.map(|body| body.until_cancelled(connections))
    }
}

impl RestartState {
    /// Returns whether `call` resumes a watch from before the last restart, for the first time.
    fn expires(&mut self, call: &Call) -> bool {
        let Some(info) = call.info.as_ref().filter(|info| info.verb == Verb::Watch) else { return false };
        let query = call.parts.uri.query().unwrap_or_default();
        let Some(version) = resource_version(query) else { return false };

        // Version 0 means any version, so it never expires.
        if !(1..self.revision).contains(&version) {
            return false;
        }
        self.expired.insert(ResumedWatch { user: call.user.name.clone(), path: info.path.clone(), version })
    }
}

fn resource_version(query: &str) -> Option<Revision> {
    query.split('&').find_map(|parameter| parameter.strip_prefix("resourceVersion=")?.parse().ok())
}

/// Returns the fault's response, or waits for its delay and returns `None`.
async fn apply_effect(effect: FaultEffect, request: &LoggedRequest) -> Option<Response<Body>> {
    match effect {
        FaultEffect::Status { code, reason, message } => Some(status_response(code, reason, message)),
        FaultEffect::Gone if request.verb == "watch" => Some(expired_watch()),
        FaultEffect::Gone => Some(status_response(StatusCode::GONE, "Expired", EXPIRED)),
        FaultEffect::Delay(duration) => {
            tokio::time::sleep(duration).await;
            None
        }
    }
}

/// An API server reports an expired watch as an event in a successful response.
fn expired_watch() -> Response<Body> {
    let event = json!({"type": "ERROR", "object": status(StatusCode::GONE, "Expired", EXPIRED)});
    Response::new(Body::from(format!("{event}\n")))
}

/// Adds the remedy to the 404 for a resource of a later Kubernetes version.
fn explain_not_found(api: &ApiServer, info: &RequestInfo, response: Response<Body>) -> Response<Body> {
    if response.status() != StatusCode::NOT_FOUND || !info.is_resource {
        return response;
    }

    let hint =
        later_version_hint(api, |kinds| kinds.find(&info.group, &info.version, &info.resource).is_some());
    let Some(hint) = hint else { return response };

    let message = format!("the server could not find the requested resource: {hint}");
    status_response(StatusCode::NOT_FOUND, "NotFound", &message)
}
