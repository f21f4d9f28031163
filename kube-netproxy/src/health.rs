//! Answers load balancers that ask whether this node has endpoints of a service.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use http::{Request, Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{HealthCheck, Status};

/// Questions answered at a time, per service and address.
const CONNECTIONS: usize = 64;
/// Time to ask a question in.
const PATIENCE: Duration = Duration::from_secs(5);

/// Serves the health-check node ports of services with `externalTrafficPolicy: Local`, for a [`Proxy`](crate::Proxy).
#[derive(Debug)]
pub struct HealthPorts {
    addresses: Vec<IpAddr>,
    patience: Duration,
    served: BTreeMap<String, Served>,
}

#[derive(Debug)]
struct Served {
    port: u16,
    local_endpoints: Arc<AtomicUsize>,
    _end: DropGuard,
}

impl HealthPorts {
    /// Creates a server that will listen on these node addresses, or on all of them for the unspecified address. The
    /// proxy reports itself unhealthy when a change waits longer than `patience` for a sync.
    #[must_use]
    pub fn new(addresses: Vec<IpAddr>, patience: Duration) -> Self {
        Self { addresses, patience, served: BTreeMap::new() }
    }

    /// Opens and closes ports, and takes note of the numbers of endpoints.
    pub(crate) async fn update(
        &mut self,
        checks: &BTreeMap<String, HealthCheck>,
        status: &watch::Receiver<Status>,
    ) {
        self.served.retain(|name, served| checks.get(name).is_some_and(|check| check.port == served.port));
        for (name, check) in checks {
            match self.served.get(name) {
                Some(served) => served.local_endpoints.store(check.local_endpoints, Ordering::Relaxed),
                None => match self.open(name, *check, status).await {
                    Ok(served) => _ = self.served.insert(name.clone(), served),
                    // The next change tries again.
                    Err(error) => {
                        tracing::warn!(service = name, port = check.port, %error, "failed to start healthcheck");
                    }
                },
            }
        }
    }

    async fn open(
        &self,
        name: &str,
        check: HealthCheck,
        status: &watch::Receiver<Status>,
    ) -> std::io::Result<Served> {
        let (local_endpoints, end) =
            (Arc::new(AtomicUsize::new(check.local_endpoints)), CancellationToken::new());
        let guard = end.clone().drop_guard();
        for address in &self.addresses {
            let listener = TcpListener::bind((*address, check.port)).await?;
            let subject = Subject {
                name: name.to_owned(),
                local_endpoints: local_endpoints.clone(),
                patience: self.patience,
                status: status.clone(),
            };
            tokio::spawn(end.clone().run_until_cancelled_owned(serve(listener, Arc::new(subject))));
        }
        Ok(Served { port: check.port, local_endpoints, _end: guard })
    }
}

/// What one port is asked about.
struct Subject {
    name: String,
    local_endpoints: Arc<AtomicUsize>,
    patience: Duration,
    status: watch::Receiver<Status>,
}

async fn serve(listener: TcpListener, subject: Arc<Subject>) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS));
    loop {
        let Ok(slot) = slots.clone().acquire_owned().await else { return };
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(PATIENCE / 100).await;
            continue;
        };
        let subject = subject.clone();
        tokio::spawn(async move {
            let answer = service_fn(|_: Request<hyper::body::Incoming>| {
                let answer = subject.answer();
                async move { Ok::<_, Infallible>(answer) }
            });
            let mut server = http1::Builder::new();
            server.keep_alive(false).timer(TokioTimer::new()).header_read_timeout(PATIENCE);
            let _ = tokio::time::timeout(PATIENCE * 2, server.serve_connection(TokioIo::new(stream), answer))
                .await;
            drop(slot);
        });
    }
}

impl Subject {
    fn answer(&self) -> Response<String> {
        let (namespace, name) = self.name.split_once('/').unwrap_or_default();
        let count = self.local_endpoints.load(Ordering::Relaxed);
        let well = self.status.borrow().is_well(self.patience);
        let text = format!(
            "{{\n\t\"service\": {{\n\t\t\"namespace\": {namespace:?},\n\t\t\"name\": {name:?}\n\t}},\n\
             \t\"localEndpoints\": {count},\n\t\"serviceProxyHealthy\": {well}\n}}"
        );
        let mut response = Response::new(text);
        let usable = count > 0 && well;
        *response.status_mut() = if usable { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let headers = response.headers_mut();
        headers.insert("content-type", http::HeaderValue::from_static("application/json"));
        headers.insert("x-content-type-options", http::HeaderValue::from_static("nosniff"));
        headers.insert("x-load-balancing-endpoint-weight", count.into());
        response
    }
}
