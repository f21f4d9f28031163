//! Serves `healthCheckNodePort`, which tells load balancers whether this node has endpoints of a Service.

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
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::compile::HealthCheck;
use crate::status::ProxySyncStatus;

/// Maximum number of concurrent connections, per Service and address.
const MAX_CONNECTIONS: usize = 64;
/// Timeout for reading the request headers.
const HEADER_READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a whole request and its response.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed `accept`, which usually means that the process is out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Serves the health-check node ports of services with `externalTrafficPolicy: Local`, for a [`Proxy`](crate::Proxy).
#[derive(Debug)]
pub(crate) struct HealthPorts {
    addresses: Vec<IpAddr>,
    sync_timeout: Duration,
    listeners: BTreeMap<String, HealthListener>,
}

#[derive(Debug)]
struct HealthListener {
    port: u16,
    local_endpoints: Arc<AtomicUsize>,
    _shutdown: DropGuard,
}

impl HealthPorts {
    pub(crate) fn new(addresses: Vec<IpAddr>, sync_timeout: Duration) -> Self {
        Self { addresses, sync_timeout, listeners: BTreeMap::new() }
    }

    /// Opens and closes listeners to match `checks`, and updates the local endpoint counts.
    pub(crate) async fn update(
        &mut self,
        checks: &BTreeMap<String, HealthCheck>,
        status: &watch::Receiver<ProxySyncStatus>,
    ) {
        self.listeners
            .retain(|name, listener| checks.get(name).is_some_and(|check| check.port == listener.port));

        for (name, check) in checks {
            if let Some(listener) = self.listeners.get(name) {
                listener.local_endpoints.store(check.local_endpoints, Ordering::Relaxed);
                continue;
            }
            match self.open(name, *check, status).await {
                Ok(listener) => {
                    self.listeners.insert(name.clone(), listener);
                }
                Err(error) => tracing::warn!(
                    service = name, port = check.port, %error,
                    "failed to open a health check port, retrying with the next sync"
                ),
            }
        }
    }

    async fn open(
        &self,
        name: &str,
        check: HealthCheck,
        status: &watch::Receiver<ProxySyncStatus>,
    ) -> std::io::Result<HealthListener> {
        let local_endpoints = Arc::new(AtomicUsize::new(check.local_endpoints));
        let shutdown = CancellationToken::new();
        let guard = shutdown.clone().drop_guard();
        for address in &self.addresses {
            let listener = TcpListener::bind((*address, check.port)).await?;
            let handler = HealthHandler {
                name: name.to_owned(),
                local_endpoints: local_endpoints.clone(),
                sync_timeout: self.sync_timeout,
                status: status.clone(),
            };
            tokio::spawn(shutdown.clone().run_until_cancelled_owned(serve(listener, Arc::new(handler))));
        }
        Ok(HealthListener { port: check.port, local_endpoints, _shutdown: guard })
    }
}

/// Responds to the health checks of one Service.
struct HealthHandler {
    name: String,
    local_endpoints: Arc<AtomicUsize>,
    sync_timeout: Duration,
    status: watch::Receiver<ProxySyncStatus>,
}

async fn serve(listener: TcpListener, handler: Arc<HealthHandler>) {
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok(permit) = permits.clone().acquire_owned().await else { return };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::debug!(%error, "failed to accept a health check connection");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
                continue;
            }
        };
        let handler = handler.clone();
        tokio::spawn(async move {
            handler.serve_connection(stream).await;
            drop(permit);
        });
    }
}

impl HealthHandler {
    /// Answers one request, whatever its method and path.
    async fn serve_connection(&self, stream: TcpStream) {
        let service = service_fn(|_: Request<hyper::body::Incoming>| {
            std::future::ready(Ok::<_, Infallible>(self.response()))
        });
        let mut server = http1::Builder::new();
        server.keep_alive(false).timer(TokioTimer::new()).header_read_timeout(HEADER_READ_TIMEOUT);

        // A failed check is the load balancer's to notice. Many of them only connect and hang up.
        let connection = server.serve_connection(TokioIo::new(stream), service);
        let _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
    }

    fn response(&self) -> Response<String> {
        let (namespace, name) = self.name.split_once('/').unwrap_or_default();
        let count = self.local_endpoints.load(Ordering::Relaxed);
        let healthy = self.status.borrow().is_healthy(self.sync_timeout);

        // The body is laid out byte for byte as kube-proxy's is.
        let text = format!(
            "{{\n\t\"service\": {{\n\t\t\"namespace\": {namespace:?},\n\t\t\"name\": {name:?}\n\t}},\n\
             \t\"localEndpoints\": {count},\n\t\"serviceProxyHealthy\": {healthy}\n}}"
        );

        let mut response = Response::new(text);
        let usable = count > 0 && healthy;
        *response.status_mut() = if usable { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let headers = response.headers_mut();
        headers.insert("content-type", http::HeaderValue::from_static("application/json"));
        headers.insert("x-content-type-options", http::HeaderValue::from_static("nosniff"));
        headers.insert("x-load-balancing-endpoint-weight", count.into());
        response
    }
}
