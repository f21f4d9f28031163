//! API clients on the LAN, and the threads that they run in.

use std::fs::File;
use std::os::fd::AsFd;
use std::thread::{self, JoinHandle};

use http::header::{ACCEPT, CONTENT_TYPE};
use http::{Method, Request, Response, StatusCode};
use http_body_util::BodyExt;
use kube::client::Body;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio_util::sync::CancellationToken;

use crate::network::{Network, address};

pub(super) const JSON: &str = "application/json";
pub(super) const MERGE_PATCH: &str = "application/merge-patch+json";
pub(super) const JSON_PATCH: &str = "application/json-patch+json";

/// One request. `{n}` in its path or body stands for the number of the attempt.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) method: Method,
    pub(super) path: String,
    /// The type of the body, or for a `GET` that of the response.
    pub(super) media_type: &'static str,
    pub(super) body: String,
}

/// A response that is not a success, or with no status, a failed connection.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) status: Option<StatusCode>,
    pub(super) message: String,
}

#[derive(Clone)]
pub(super) struct Credentials {
    pub(super) ca_file: String,
    pub(super) token: String,
}

pub(super) struct Client(kube::Client);

impl Client {
    pub(super) fn new(credentials: &Credentials) -> Self {
        kube_cluster_programs::install_tls_provider();
        let mut config = kube::Config::new(format!("https://{}:6443", address("one")).parse().unwrap());
        config.root_cert_file = Some(credentials.ca_file.clone().into());
        config.auth_info.token = Some(credentials.token.clone().into());
        config.default_retry = false;
        Self(kube::Client::try_from(config).unwrap())
    }

    /// Sends a request, and discards the body of a success.
    pub(super) async fn call(&self, call: &Call, number: usize) -> Result<(), Refusal> {
        let mut body = self.open(call, number).await?.into_body();
        while let Some(frame) = body.frame().await {
            frame?;
        }
        Ok(())
    }

    /// Sends a request, and leaves the body of a success unread.
    pub(super) async fn open(&self, call: &Call, number: usize) -> Result<Response<Body>, Refusal> {
        let number = format!("{number:08}");
        let header = if call.method == Method::GET { ACCEPT } else { CONTENT_TYPE };
        let request = Request::builder().method(&call.method).uri(call.path.replace("{n}", &number));
        let body = Body::from(call.body.replace("{n}", &number).into_bytes());

        let response = self.0.send(request.header(header, call.media_type).body(body).unwrap()).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let message = response.into_body().collect_bytes().await?;
        Err(Refusal { status: Some(status), message: String::from_utf8_lossy(&message).into_owned() })
    }
}

impl From<kube::Error> for Refusal {
    fn from(error: kube::Error) -> Self {
        Self { status: None, message: format!("{error:?}") }
    }
}

/// A thread on the LAN that runs a future until it is dropped. With its own runtime, no other client can delay it.
pub(super) struct LanThread {
    stop: CancellationToken,
    thread: Option<JoinHandle<()>>,
}

impl LanThread {
    pub(super) fn spawn(network: &Network, run: impl AsyncFnOnce() + Send + 'static) -> Self {
        let namespace = File::open(format!("/run/netns/{}", network.namespace)).unwrap();
        let stop = CancellationToken::new();

        let stopped = stop.clone();
        let thread = thread::spawn(move || {
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(stopped.run_until_cancelled(run()));
        });
        Self { stop, thread: Some(thread) }
    }
}

impl Drop for LanThread {
    fn drop(&mut self) {
        self.stop.cancel();
        let result = self.thread.take().unwrap().join();
        assert!(result.is_ok() || thread::panicking(), "a client's thread has panicked");
    }
}
