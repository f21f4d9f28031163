//! Keeps another cluster's answers from a machine's components.
//!
//! An API server can be replaced between two requests. A response that says what does not exist, such as a list or a
//! 404, is therefore held back until a check that began after it has passed.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use kube_cluster_compose::Failure;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{ClusterCheck, ClusterMismatch};
use crate::components::health::Reason;
use crate::components::health::observe::within;

/// The timeout of a check. It bounds the wait of all other requests for a server that does not respond.
const CHECK_TIMEOUT: Duration = Duration::from_secs(15);

/// Wraps clients so that their requests pass only while a [`ClusterCheck`] does. Clones share their checks.
#[derive(Clone)]
pub(crate) struct RequestGate {
    shared: Arc<GateState>,
    /// A further condition for which requests wait.
    is_open: Option<watch::Receiver<bool>>,
}

struct GateState {
    check: ClusterCheck,
    /// Reaches the same server as the gated clients, with the permissions that the check needs.
    client: Client,
    /// Lets one check run at a time, so that concurrent requests share it.
    running: tokio::sync::Mutex<()>,
    history: Mutex<CheckHistory>,
}

#[derive(Default)]
struct CheckHistory {
    /// The number of the latest check that has begun.
    begun: u64,
    /// The number of the latest check that has ended, unless it or a later request has failed.
    passed: Option<u64>,
    /// The mismatch that was logged last, so that it is not logged for each request.
    logged: Option<ClusterMismatch>,
}

/// The check that must have passed before a request or a response goes on.
#[derive(Clone, Copy)]
enum RequiredCheck {
    Any,
    /// A check that began after the one with this number.
    After(u64),
}

impl CheckHistory {
    fn has_passed(&self, required: RequiredCheck) -> bool {
        match required {
            RequiredCheck::Any => self.passed.is_some(),
            RequiredCheck::After(number) => self.passed.is_some_and(|passed| passed > number),
        }
    }
}

impl RequestGate {
    /// Creates a gate that runs `check` with `client`.
    pub(crate) fn new(check: ClusterCheck, client: Client) -> Self {
        let shared = GateState { check, client, running: Default::default(), history: Mutex::default() };
        Self { shared: Arc::new(shared), is_open: None }
    }

    /// Also makes requests wait while `is_open` is false.
    pub(super) fn while_true(self, is_open: watch::Receiver<bool>) -> Self {
        Self { is_open: Some(is_open), ..self }
    }

    /// Returns a client whose requests fail with a [`ClusterMismatch`] while its server is in another cluster.
    pub(crate) fn wrap(&self, client: Client) -> Client {
        let gate = self.clone();
        let service = tower::service_fn(move |request| Box::pin(gate.clone().send(client.clone(), request)));
        Client::new(service, "default")
    }

    async fn send(mut self, client: Client, request: Request<Body>) -> Result<Response<Body>, Failure> {
        self.shared.pass_check(RequiredCheck::Any).await?;
        if let Some(is_open) = &mut self.is_open {
            is_open.wait_for(|is_open| *is_open).await.map_err(|_| "the machine is stopping")?;
        }

        let is_list = request.method() == Method::GET && is_collection(request.uri().path());
        let response = match client.send(request).await {
            Ok(response) => response,
            Err(error) => {
                // The next connection may reach another server.
                self.shared.history.lock().passed = None;
                return Err(error.into());
            }
        };

        if is_list || response.status() == StatusCode::NOT_FOUND {
            let begun = self.shared.history.lock().begun;
            self.shared.pass_check(RequiredCheck::After(begun)).await?;
        }
        Ok(response)
    }
}

impl GateState {
    /// Succeeds once the required check has passed. Runs one if necessary.
    async fn pass_check(&self, required: RequiredCheck) -> Result<(), Failure> {
        if self.history.lock().has_passed(required) {
            return Ok(());
        }

        // The check of another request may pass while this one waits for the lock.
        let _running = self.running.lock().await;
        let Some(own_number) = self.begin_unless_passed(required) else { return Ok(()) };

        let outcome = within(CHECK_TIMEOUT, self.check.run(&self.client)).await;
        match &outcome {
            Ok(()) => self.history.lock().passed = Some(own_number),
            Err(error) => self.record_failure(error),
        }
        outcome
    }

    /// Returns the number for a new check, unless the required one has already passed.
    fn begin_unless_passed(&self, required: RequiredCheck) -> Option<u64> {
        let mut history = self.history.lock();
        if history.has_passed(required) {
            return None;
        }

        history.begun += 1;
        Some(history.begun)
    }

    fn record_failure(&self, error: &Failure) {
        let mut history = self.history.lock();
        history.passed = None;

        if let Some(mismatch) = ClusterMismatch::in_error(&**error)
            && history.logged.as_ref() != Some(mismatch)
        {
            tracing::warn!("{}", Reason::ForeignCluster.because(mismatch.to_string()).message());
            history.logged = Some(mismatch.clone());
        }
    }
}

/// Whether a path names the objects of a resource, rather than one of them.
fn is_collection(path: &str) -> bool {
    let segments: Vec<_> = path.split('/').skip(1).collect();
    let after_version = match &segments[..] {
        ["api", _, rest @ ..] | ["apis", _, _, rest @ ..] => rest,
        _ => return false,
    };
    matches!(after_version, [_] | ["namespaces", _, _])
}
