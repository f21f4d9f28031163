//! The service between the operator's client and the API server, which records and perturbs its requests.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use futures::future::pending;
use http::{Method, Request, Response};
use kube::Client;
use kube_api::Body;
use kube_api::request::{RequestInfo, Verb};
use kube_store::{Revision, Store, StoreExt};
use parking_lot::Mutex;
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::perturbation::Perturbation;
use super::recorder::Recorder;
use super::stale::{Selection, StaleServer};
use super::state::{ObjectKey, qualified_resource};
use super::trace::{Entry, Write};
use super::watch;
use crate::Failure;

pub(super) type ClientRequest = Request<kube::client::Body>;

pub(super) struct Proxy {
    pub(super) upstream: Client,
    pub(super) store: Arc<dyn Store>,
    pub(super) recorder: Arc<Recorder>,
    pub(super) perturbation: Perturbation,
    pub(super) has_warm_standby: bool,
    pub(super) progress: Mutex<Progress>,
}

/// The state of the proxy, which outlives the operator's crashes.
#[derive(Default)]
pub(super) struct Progress {
    /// Cancelling this token kills the current instance of the operator.
    crash: CancellationToken,
    writes: usize,
    /// The latest event of each resource.
    pub(super) events: BTreeMap<String, watch::LatestEvent>,
    /// The selections that the operator has watched, and so keeps in caches.
    pub(super) caches: BTreeSet<Selection>,
    /// The revision to rewind to, and a description of it.
    pub(super) rewind_target: Option<(Revision, String)>,
    pub(super) stale_server: Option<StaleServer>,
}

impl Proxy {
    /// Returns the client for a new instance of the operator, and the token that is cancelled when it crashes.
    pub(super) fn connect(self: &Arc<Self>) -> (Client, CancellationToken) {
        let proxy = self.clone();
        let crash = CancellationToken::new();
        self.progress.lock().crash = crash.clone();
        let token = crash.clone();
        let service = tower::service_fn(move |request| proxy.clone().serve(request, token.clone()));
        (Client::new(service, self.upstream.default_namespace()), crash)
    }

    pub(super) fn crash(&self, description: String) {
        self.recorder.record(Entry::Perturbed(description));
        self.progress.lock().crash.cancel();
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
        let is_read = request.method() == Method::GET;
        match RequestInfo::parse(request.method(), uri.path(), uri.query().unwrap_or_default()).ok() {
            Some(info) if info.verb == Verb::Watch => self.watch(request, &info).await,
            Some(info) if info.verb == Verb::List => self.list(request).await,
            Some(info) if info.is_resource && !is_read => self.write(request, &info).await,
            _ => self.forward(request).await,
        }
    }

    pub(super) async fn forward(&self, request: ClientRequest) -> Result<Response<Body>, Failure> {
        Ok(self.upstream.send(request).await?.map(|body| Body::stream(watch::chunks(body))))
    }

    async fn write(&self, request: ClientRequest, info: &RequestInfo) -> Result<Response<Body>, Failure> {
        let revision_before = self.store.revision().await?;
        let (head, body) = self.upstream.send(request).await?.into_parts();
        let body = body.collect_bytes().await?;
        let number = head.status.is_success().then(|| {
            let mut progress = self.progress.lock();
            progress.writes += 1;
            progress.writes
        });
        let verb = info.verb.as_str().to_owned();
        let subresource = info.subresource.clone();
        let write = Write { number, verb, object: target(info, &body), subresource, status: head.status };
        let description = number.map(|number| (number, format!("write #{number} ({write})")));
        self.recorder.record(Entry::Write(write));
        if let Some((number, description)) = description {
            self.perturb_write(number, &description, revision_before)?;
        }
        Ok(Response::from_parts(head, body.into()))
    }

    fn perturb_write(&self, number: usize, write: &str, revision_before: Revision) -> io::Result<()> {
        match self.perturbation {
            Perturbation::Crash(at) if at == number => {
                self.crash(format!("the operator crashes after {write}"))
            }
            Perturbation::LostResponse(at) if at == number => {
                self.recorder
                    .record(Entry::Perturbed(format!("{write} is committed, but its response is lost")));
                return Err(io::ErrorKind::ConnectionReset.into());
            }
            Perturbation::Rewind { to, at } => {
                if to == number {
                    self.progress.lock().rewind_target = Some((revision_before, format!("before {write}")));
                }
                if at == Some(number) {
                    self.rewind();
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Returns the object that a write addresses. The name of a new object is only in the response.
fn target(info: &RequestInfo, response: &[u8]) -> ObjectKey {
    let mut key =
        ObjectKey::new(&qualified_resource(&info.group, &info.resource), info.object_namespace(), &info.name);
    if key.name.is_empty() {
        let response: Value = serde_json::from_slice(response).unwrap_or_default();
        let name = response["metadata"]["name"].as_str().or(response["details"]["name"].as_str());
        key.name = name.unwrap_or("*").to_owned();
    }
    key
}
