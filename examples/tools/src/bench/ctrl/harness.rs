//! An in-process API server that counts the controllers' writes.

use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::{self, StreamExt, TryStreamExt};
use http::{Method, Request};
use hyper::body::Incoming;
use kube::Client;
use kube_api::{ApiServer, User};
use kube_cluster_programs::served;
use kube_store::MemoryStore;
use serde_json::Value;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};
use tokio_util::sync::{CancellationToken, DropGuard};
use tower::ServiceExt;

use crate::Failure;

/// The user that the controllers authenticate as.
const USER: &str = "system:kube-controller-manager";
/// The number of concurrent create requests.
const WORKERS: usize = 16;
/// The timeout when waiting for a condition.
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);

/// Counters of the write requests received over the network.
#[derive(Debug, Default)]
struct WriteCounters {
    /// Creates, updates and deletes, excluding Events and Leases.
    writes: AtomicU64,
    events: AtomicU64,
}

impl WriteCounters {
    fn count(&self, method: &Method, path: &str) {
        if *method != Method::GET && !path.contains("/leases") {
            let counter = if path.contains("/events") { &self.events } else { &self.writes };
            counter.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The API server shared by the benchmark and the process under test. It stops on drop.
pub(super) struct ControllerHarness {
    /// An in-process admin client whose requests are not counted.
    pub(super) client: Client,
    calls: Arc<WriteCounters>,
    /// The kubeconfig for the controller manager.
    pub(super) kubeconfig: PathBuf,
    _dir: TempDir,
    _stop: DropGuard,
}

impl ControllerHarness {
    pub(super) async fn new() -> Result<Self, Failure> {
        let server = ApiServer::builder(Arc::new(MemoryStore::new())).build().await?;
        let client = Client::new(server.as_component(User::admin()), "default");
        let dir = tempfile::tempdir()?;
        let stop = CancellationToken::new();
        let calls = Arc::<WriteCounters>::default();
        let counting = calls.clone();
        let service = server.map_request(move |request: Request<Incoming>| {
            counting.count(request.method(), request.uri().path());
            request
        });
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let kubeconfig = served::on(listener, USER, service, dir.path(), stop.clone())?;
        Ok(Self { client, calls, kubeconfig, _dir: dir, _stop: stop.drop_guard() })
    }

    /// Returns the number of writes and of Event writes so far.
    pub(super) fn calls(&self) -> [f64; 2] {
        [&self.calls.writes, &self.calls.events].map(|counter| counter.load(Ordering::Relaxed) as f64)
    }

    /// Creates an object in the collection at `path` and discards the response.
    pub(super) async fn create(&self, path: &str, object: &Value) -> Result<(), Failure> {
        let request = Request::post(path).header("content-type", "application/json");
        let request = request.body(object.to_string().into_bytes())?;
        self.client.request_text(request).await.map_err(|error| format!("{path}: {error}"))?;
        Ok(())
    }

    /// Creates `count` objects in the collection at `path`.
    pub(super) async fn create_many(
        &self,
        path: &str,
        count: usize,
        object: impl Fn(usize) -> Value,
    ) -> Result<(), Failure> {
        let creations = stream::iter((0..count).map(|number| {
            let object = object(number);
            async move { self.create(path, &object).await }
        }));
        creations.buffer_unordered(WORKERS).try_collect().await
    }

    pub(super) async fn delete(&self, path: &str) -> Result<(), Failure> {
        self.client.request_text(Request::delete(path).body(Vec::new())?).await?;
        Ok(())
    }

    /// Gets an object or list. Returns `null` if it is not found.
    pub(super) async fn get(&self, path: &str) -> Result<Value, Failure> {
        match self.client.request(Request::get(path).body(Vec::new())?).await {
            Err(kube::Error::Api(status)) if status.code == 404 => Ok(Value::Null),
            response => Ok(response?),
        }
    }

    /// Polls `path` until `condition` holds.
    pub(super) async fn wait_until(
        &self,
        path: &str,
        condition: impl Fn(&Value) -> bool,
    ) -> Result<(), Failure> {
        let started = Instant::now();
        while !condition(&self.get(path).await?) {
            if started.elapsed() > WAIT_TIMEOUT {
                return Err(format!("{path} does not become what it should").into());
            }
            sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }
}
