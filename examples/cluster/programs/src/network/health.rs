//! Serves a component's `/healthz`, `/livez`, `/readyz`, `/metrics`, `/configz`, `/statusz` and `/flagz` over TLS.

mod delegated_auth;
pub(crate) mod metrics;
pub mod plain;
mod text_response;
pub mod zpages;

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body_util::Full;
use kube_api::pki::{Identity, Pki};
use kube_api::serve::{ServeConfig, TlsLimits, serve};
use kube_cluster_compose::Failure;
use kube_shared_telemetry::zpages::ZPages;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

pub use delegated_auth::DelegatedAuth;
pub(crate) use text_response::TextResponse;

/// Registers the `leader_election_master_status` gauge for the lease `name`. The metric exists only with
/// leader election.
pub fn master(metrics: &mut Registry, name: &'static str) -> Gauge {
    let leader = Family::<[(&str, &str); 1], Gauge>::default();
    let help = "Whether the reporting process holds the lease of this name: 1 if it does, 0 while it waits";
    metrics.register("leader_election_master_status", help, leader.clone());
    leader.get_or_create(&[("name", name)]).clone()
}

/// A component's health, metrics and config endpoints.
#[derive(Clone)]
pub struct Health {
    /// The readiness checks for `/readyz`.
    pub ready: Vec<Check>,
    /// The registry served at `/metrics`.
    pub metrics: Arc<Registry>,
    /// The JSON served at `/configz`. If `None`, that path returns 404.
    pub config: Option<Arc<str>>,
    /// Authenticates and authorizes requests for all paths except the health checks. If `None`, all requests
    /// are allowed.
    pub gate: Option<DelegatedAuth>,
}

/// A named health check.
#[derive(Clone)]
pub struct Check {
    name: &'static str,
    passes: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl Check {
    /// Creates a check called `name` that passes while `passes` returns true.
    pub fn new(name: &'static str, passes: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { name, passes: Arc::new(passes) }
    }
}

impl std::fmt::Debug for Check {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Check").field(&self.name).finish()
    }
}

impl std::fmt::Debug for Health {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Health").field("ready", &self.ready).finish_non_exhaustive()
    }
}

/// The listen address and serving certificate of the health server.
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The address to listen on. Port 0 disables the server.
    pub address: SocketAddr,
    /// The PEM certificate and key files. If `None`, a self-signed certificate is generated for this run.
    pub identity: Option<(PathBuf, PathBuf)>,
}

impl Health {
    /// Serves the endpoints until `shutdown`.
    ///
    /// # Errors
    /// Fails if the address is in use or the certificate is invalid.
    pub async fn serve(self, endpoint: Endpoint, shutdown: CancellationToken) -> Result<(), Failure> {
        self.serve_with_tls_limits(endpoint, &TlsLimits::default(), shutdown).await
    }

    /// Like `serve`, but restricts the TLS versions and cipher suites.
    pub(crate) async fn serve_with_tls_limits(
        self,
        endpoint: Endpoint,
        limits: &TlsLimits,
        shutdown: CancellationToken,
    ) -> Result<(), Failure> {
        self.listen(zpages::of_program(), endpoint, limits, shutdown).await
    }

    /// Like `serve_if_free`, for one of several components in this process.
    pub async fn serve_component(self, name: &str, endpoint: Endpoint, shutdown: CancellationToken) {
        let served = self.listen(zpages::of_component(name), endpoint, &TlsLimits::default(), shutdown).await;
        served.unwrap_or_else(warn_not_serving);
    }

    async fn listen(
        self,
        pages: Option<Arc<ZPages>>,
        endpoint: Endpoint,
        limits: &TlsLimits,
        shutdown: CancellationToken,
    ) -> Result<(), Failure> {
        if endpoint.address.port() == 0 {
            return Ok(());
        }
        let listener = TcpListener::bind(endpoint.address)
            .await
            .map_err(|error| format!("listening on {}: {error}", endpoint.address))?;

        let certificate = endpoint.certificate()?;
        let client_ca = self.gate.as_ref().and_then(|gate| gate.client_ca.as_ref());
        let tls = limits.config(&certificate.identity, client_ca.unwrap_or(&certificate.placeholder_ca))?;

        let service = tower::service_fn(move |request: Request<hyper::body::Incoming>| {
            let health = self.clone();
            let pages = pages.clone();
            async move { Ok::<_, Infallible>(health.handle(&request, pages.as_deref()).await) }
        });
        serve(listener, tls, service, ServeConfig::default(), shutdown).await;
        Ok(())
    }

    /// Like `serve`, but only logs a warning on failure, for a port that another process may hold.
    pub async fn serve_if_free(self, endpoint: Endpoint, shutdown: CancellationToken) {
        self.serve(endpoint, shutdown).await.unwrap_or_else(warn_not_serving);
    }

    async fn handle<B>(&self, request: &Request<B>, pages: Option<&ZPages>) -> Response<Full<Bytes>> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return uncached(TextResponse::plain(StatusCode::METHOD_NOT_ALLOWED, "method not allowed"));
        }
        if let Some(response) = self.handle_probe(request.uri()) {
            return uncached(response);
        }

        // As upstream, authorization comes first, so unauthorized clients do not learn which paths exist.
        if let Some(gate) = &self.gate
            && let Err(denial) = gate.authorize(request).await
        {
            return uncached(denial);
        }

        if let Some(page) = zpages::respond(pages, request) {
            return page.map(Full::from);
        }
        let response = match request.uri().path() {
            "/configz" if let Some(config) = &self.config => {
                TextResponse::json(StatusCode::OK, config.to_string())
            }
            "/metrics" => metrics::render(&self.metrics, pages, request),
            _ => TextResponse::not_found(),
        };
        uncached(response)
    }

    /// Answers a health check, or returns `None` for another path.
    fn handle_probe(&self, uri: &Uri) -> Option<TextResponse> {
        let verbose = uri.query().is_some_and(|query| query.split('&').any(is_verbose));
        match uri.path().strip_prefix('/')? {
            name @ ("healthz" | "livez") => {
                Some(check_response(name, &[Check::new("ping", || true)], verbose))
            }
            name @ "readyz" => Some(check_response(name, &self.ready, verbose)),
            _ => None,
        }
    }
}

pub(crate) fn warn_not_serving(error: Failure) {
    tracing::warn!(%error, "no metrics are served");
}

fn uncached(response: TextResponse) -> Response<Full<Bytes>> {
    let mut response = response.into_http();
    let never_cache = HeaderValue::from_static("no-cache, no-store, must-revalidate");
    response.headers_mut().insert(http::header::CACHE_CONTROL, never_cache);
    response
}

fn is_verbose(parameter: &str) -> bool {
    parameter == "verbose" || parameter.starts_with("verbose=")
}

/// Formats check results like upstream: `ok`, or one line per check if any fails or `verbose` is set.
fn check_response(name: &str, checks: &[Check], verbose: bool) -> TextResponse {
    let mut lines = String::new();
    let mut failed = false;
    for check in checks {
        if (check.passes)() {
            lines += &format!("[+]{} ok\n", check.name);
        } else {
            lines += &format!("[-]{} failed: reason withheld\n", check.name);
            failed = true;
        }
    }

    if failed {
        TextResponse::plain(StatusCode::INTERNAL_SERVER_ERROR, format!("{lines}{name} check failed\n"))
    } else if verbose {
        TextResponse::plain(StatusCode::OK, format!("{lines}{name} check passed\n"))
    } else {
        TextResponse::plain(StatusCode::OK, "ok")
    }
}

fn read_pem(path: &Path) -> Result<String, Failure> {
    kube_shared_base::text::read(path).map_err(|error| format!("{}: {error}", path.display()).into())
}

/// The certificate with which an [`Endpoint`] is served.
pub(crate) struct ServingCertificate {
    pub(crate) identity: Identity,
    /// The PEM client CA to use if none is configured, since a TLS configuration needs one. [`DelegatedAuth`]
    /// then ignores client certificates.
    pub(crate) placeholder_ca: String,
}

impl Endpoint {
    /// Reads the serving certificate, or generates one if no files are configured.
    pub(crate) fn certificate(&self) -> Result<ServingCertificate, Failure> {
        if let Some((cert, key)) = &self.identity {
            let identity = Identity { cert_pem: read_pem(cert)?, key_pem: read_pem(key)? };
            let placeholder_ca = identity.cert_pem.clone();
            return Ok(ServingCertificate { identity, placeholder_ca });
        }

        let dir = tempfile::tempdir()?;
        let pki = Pki::open(dir.path(), jiff::Timestamp::now())?;
        let ips = [IpAddr::from([127, 0, 0, 1]), self.address.ip()];
        let identity = pki.server("serving", "localhost", &["localhost"], &ips)?;
        Ok(ServingCertificate { identity, placeholder_ca: pki.ca_pem().to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use http_body_util::BodyExt;
    use prometheus_client::metrics::counter::Counter;

    use super::*;

    #[tokio::test]
    async fn health_server_serves_probes_metrics_and_configz() {
        let ready = Arc::new(AtomicBool::new(false));
        let counter = Counter::<u64>::default();
        let mut registry = Registry::default();
        registry.register("things", "Things", counter.clone());
        counter.inc();
        let seen = Arc::clone(&ready);
        let synced = Check::new("sync", move || seen.load(Ordering::Relaxed));
        let config = Some("{\"componentconfig\":{}}".into());
        let health = Health { ready: vec![synced], metrics: Arc::new(registry), config, gate: None };
        let pages = zpages::of_component("kube-scheduler");
        let send = async |method: Method, path: &str| {
            let request = Request::builder().method(method).uri(path).body(()).expect("a request");
            let response = health.handle(&request, pages.as_deref()).await;
            let status = response.status().as_u16();
            let content_type =
                response.headers()[http::header::CONTENT_TYPE].to_str().expect("text").to_owned();
            assert_eq!(content_type == "application/json", path == "/configz", "{path}: {content_type}");
            let body = response.into_body().collect().await.expect("a body").to_bytes();
            (status, String::from_utf8_lossy(&body).into_owned())
        };
        let ok = (200, "ok".to_owned());
        assert_eq!(send(Method::GET, "/healthz").await, ok);
        assert_eq!(
            send(Method::GET, "/livez?verbose").await,
            (200, "[+]ping ok\nlivez check passed\n".to_owned())
        );
        let failed = "[-]sync failed: reason withheld\nreadyz check failed\n".to_owned();
        assert_eq!(send(Method::GET, "/readyz").await, (500, failed));
        ready.store(true, Ordering::Relaxed);
        assert_eq!(send(Method::GET, "/readyz").await, ok);
        assert!(send(Method::GET, "/metrics").await.1.contains("things_total 1"));
        assert_eq!(send(Method::GET, "/configz").await, (200, "{\"componentconfig\":{}}".to_owned()));
        assert!(send(Method::GET, "/statusz").await.1.contains("kube-scheduler statusz"));
        assert_eq!(send(Method::GET, "/other").await, (404, "404 page not found\n".to_owned()));
        assert_eq!(send(Method::POST, "/healthz").await.0, 405);
    }
}
