//! The service between the operator's client and the API server, which records and perturbs its requests.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use futures::future::pending;
use http::{Method, Request, Response};
use kube::Client;
use kube_api::request::{RequestInfo, Verb};
use kube_api::{Body, User};
use kube_store::{Revision, Store, StoreExt};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::pace::Pace;
use super::perturbation::{Perturbation, PerturbationKind};
use super::recorder::Recorder;
use super::stale::{Selection, StaleServer};
use super::state::{LEASES, ObjectKey, qualified_resource};
use super::trace::{Entry, Write};
use super::watch;
use crate::Failure;

/// API groups whose requests depend on timing. Those of a program are neither numbered nor perturbed.
const BACKGROUND_GROUPS: [&str; 4] =
    ["authentication.k8s.io", "authorization.k8s.io", "coordination.k8s.io", "events.k8s.io"];

pub(super) type ClientRequest = Request<kube::client::Body>;

pub(super) struct Proxy {
    pub(super) upstream: Client,
    pub(super) user: User,
    pub(super) store: Arc<dyn Store>,
    pub(super) recorder: Arc<Recorder>,
    pub(super) perturbation: Perturbation,
    pub(super) pace: Pace,
    pub(super) is_program: bool,
    pub(super) has_warm_standby: bool,
    pub(super) state: Mutex<ProxyState>,
}

/// The state of the proxy, which outlives the operator's crashes.
#[derive(Default)]
pub(super) struct ProxyState {
    /// Cancelling this token kills the current instance of the operator.
    crash: CancellationToken,
    writes: usize,
    /// The number of requests of each operation to which a kind of perturbation applies.
    pub(super) requests: BTreeMap<(PerturbationKind, String), usize>,
    /// The resources that the current instance of a program has used. It is starting while there are none.
    pub(super) used: BTreeSet<String>,
    /// The time at which `used` last grew.
    pub(super) last_new_use: Option<Instant>,
    /// Whether the steps of a program's scenario have begun.
    pub(super) has_scenario_begun: bool,
    /// The Leases that a program wrote before the first step. Later ones are locks, which a crash must not release.
    pub(super) leader_leases: BTreeSet<ObjectKey>,
    /// The latest event of each resource.
    pub(super) events: BTreeMap<String, watch::LatestEvent>,
    /// The selections that the operator has watched, and so keeps in caches.
    pub(super) caches: BTreeSet<Selection>,
    pub(super) rewind_target: Option<RewindTarget>,
    pub(super) stale_server: Option<StaleServer>,
    /// The oldest version from which each resource can still be watched, once a watch of it has expired.
    pub(super) oldest_versions: BTreeMap<String, Revision>,
    pub(super) outage: Option<WriteOutage>,
}

/// The earlier state to which a rewind takes the operator's caches.
pub(super) struct RewindTarget {
    pub(super) revision: Revision,
    /// Names the state in the timeline.
    pub(super) description: String,
}

/// A period in which every request of one operation fails.
pub(super) struct WriteOutage {
    pub(super) operation: String,
    pub(super) ends_at: Instant,
}

impl Proxy {
    /// Returns the client for a new instance of the operator, and the token that is cancelled when it crashes.
    pub(super) fn connect(self: &Arc<Self>) -> (Client, CancellationToken) {
        let proxy = self.clone();
        let crash = CancellationToken::new();
        self.state.lock().crash = crash.clone();
        let token = crash.clone();
        let service = tower::service_fn(move |request| proxy.clone().serve(request, token.clone()));
        (Client::new(service, self.upstream.default_namespace()), crash)
    }

    pub(super) fn crash(&self, description: String) {
        self.recorder.record(Entry::Perturbed(description));
        self.disconnect();
    }

    /// Ends the current instance of the operator.
    pub(super) fn disconnect(&self) {
        let mut state = self.state.lock();
        state.used.clear();
        state.crash.cancel();
    }

    /// Whether the operator is a program that has yet to make its first request.
    pub(super) fn is_starting(&self) -> bool {
        self.is_program && self.state.lock().used.is_empty()
    }

    /// Serves a request. Tasks of a crashed instance get no response, not even an error that they could act on.
    async fn serve(
        self: Arc<Self>,
        request: ClientRequest,
        crash: CancellationToken,
    ) -> Result<Response<Body>, Failure> {
        match crash.run_until_cancelled(self.route(request)).await {
            Some(response) if !crash.is_cancelled() => {
                Ok(response?.map(|body| body.until_cancelled(crash.clone())))
            }
            _ => pending().await,
        }
    }

    async fn route(self: &Arc<Self>, request: ClientRequest) -> Result<Response<Body>, Failure> {
        self.recorder.count_request();
        let uri = request.uri();
        let info = RequestInfo::parse(request.method(), uri.path(), uri.query().unwrap_or_default());
        let Some(info) = info.ok().filter(|info| info.is_resource) else {
            return self.forward(request).await;
        };

        if self.is_program {
            if is_background_request(&info) {
                return self.forward_background(request, &info).await;
            }
            self.track_startup(&info);
        }
        if let Some(refusal) = self.refuse_expired(&info, request.uri()).await {
            return Ok(refusal);
        }
        if info.verb == Verb::Watch {
            return self.watch(request, &info).await;
        }

        let (head, body) = request.into_parts();
        let body = body.collect_bytes().await?;
        if let Some(failure) = self.intercept(&info, &body).await? {
            return Ok(failure);
        }

        let request = Request::from_parts(head, body.into());
        match info.verb {
            Verb::List => self.list(request).await,
            _ if request.method() == Method::GET => self.forward(request).await,
            _ => self.write(request, &info).await,
        }
    }

    /// Keeps the time that a program takes to start from counting as settle time, or as part of a rewind.
    fn track_startup(&self, info: &RequestInfo) {
        let mut state = self.state.lock();
        if let Some(server) = &mut state.stale_server {
            server.start_lag_once();
        }
        if state.used.insert(qualified_resource(&info.group, &info.resource)) {
            state.last_new_use = Some(Instant::now());
            self.recorder.trace().last_activity = self.recorder.elapsed();
        }
    }

    /// Forwards a request of a program without perturbing it, and notes the Leases of its leader election.
    async fn forward_background(
        &self,
        request: ClientRequest,
        info: &RequestInfo,
    ) -> Result<Response<Body>, Failure> {
        if request.method() == Method::GET {
            return self.forward(request).await;
        }

        let (head, body) = self.upstream.send(request).await?.into_parts();
        let body = body.collect_bytes().await?;
        let object = target(info, &body);
        if object.resource == LEASES && head.status.is_success() && !self.state.lock().has_scenario_begun {
            self.state.lock().leader_leases.insert(object);
        }
        Ok(Response::from_parts(head, body.into()))
    }

    pub(super) async fn forward(&self, request: ClientRequest) -> Result<Response<Body>, Failure> {
        Ok(self.upstream.send(request).await?.map(|body| Body::stream(watch::chunks(body))))
    }

    async fn write(&self, request: ClientRequest, info: &RequestInfo) -> Result<Response<Body>, Failure> {
        // An update of the main resource replaces the whole object, and so can lose another client's edit. The edit
        // is looked for now, because it may be gone after the write.
        let is_edited = self.perturbation.kind() == Some(PerturbationKind::Edit)
            && info.verb == Verb::Update
            && info.subresource.is_empty()
            && self.is_annotated(&target(info, &[])).await?;

        let revision_before = self.store.revision().await?;
        let (head, body) = self.upstream.send(request).await?.into_parts();
        let body = body.collect_bytes().await?;

        // The timeline finds the change that a write made by its simulated time, or else among these revisions.
        let revisions = match self.pace {
            Pace::Real => Some(revision_before + 1..=self.store.revision().await?),
            Pace::Paused | Pace::Throttled(_) => None,
        };

        let number = if head.status.is_success() { Some(self.next_write_number()) } else { None };
        let write = Write {
            number,
            verb: info.verb.as_str().to_owned(),
            object: target(info, &body),
            subresource: info.subresource.clone(),
            status: head.status,
            revisions,
        };
        if is_edited {
            self.ensure_edit_survives(&write, &body);
        }

        // The write is recorded first, so that the timeline shows it before the perturbation that follows it.
        let operation = write.operation();
        let request = write.to_string();
        self.recorder.record(Entry::Write(write));

        if let Some(number) = number {
            let description = format!("write #{number} ({request})");
            self.rewind_at_write(number, &description, revision_before);
            self.perturb_write(number, &operation, &description)?;
        }
        Ok(Response::from_parts(head, body.into()))
    }

    fn next_write_number(&self) -> usize {
        let mut state = self.state.lock();
        state.writes += 1;
        state.writes
    }

    /// Crashes the operator after a committed write, or returns the error that replaces a lost response.
    fn perturb_write(&self, number: usize, operation: &str, write: &str) -> io::Result<()> {
        // A plan names a write by its position among all writes or, in real time, among those of its operation.
        let crashes_by_operation = self.record_candidate(PerturbationKind::Crash, operation);
        if crashes_by_operation || self.perturbation == Perturbation::Crash(number) {
            self.crash(format!("the operator crashes after {write}"));
        }

        let is_lost_by_operation = self.record_candidate(PerturbationKind::LostResponse, operation);
        if is_lost_by_operation || self.perturbation == Perturbation::LostResponse(number) {
            self.recorder.record(Entry::Perturbed(format!("{write} is committed, but its response is lost")));
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        Ok(())
    }

    fn rewind_at_write(&self, number: usize, write: &str, revision_before: Revision) {
        if self.perturbation.rewound_write() == Some(number) {
            let target = RewindTarget { revision: revision_before, description: format!("before {write}") };
            self.state.lock().rewind_target = Some(target);
        }
        if matches!(self.perturbation, Perturbation::Rewind { at: Some(at), .. } if at == number) {
            self.rewind();
        }
    }
}

/// Whether a request is for one of the [`BACKGROUND_GROUPS`], or for the Events of the core group.
fn is_background_request(info: &RequestInfo) -> bool {
    let is_core_event = info.group.is_empty() && info.resource == "events";
    is_core_event || BACKGROUND_GROUPS.contains(&info.group.as_str())
}

/// Returns the object that a request addresses. The name of a new object is only in a body.
pub(super) fn target(info: &RequestInfo, response: &[u8]) -> ObjectKey {
    let mut key =
        ObjectKey::new(&qualified_resource(&info.group, &info.resource), info.object_namespace(), &info.name);
    if key.name.is_empty() {
        let response: Value = serde_json::from_slice(response).unwrap_or_default();
        let name = response["metadata"]["name"].as_str().or(response["details"]["name"].as_str());
        key.name = name.unwrap_or("*").to_owned();
    }
    key
}
