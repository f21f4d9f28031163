//! `/healthz` and `/livez` for load balancers, `/metrics` and the like for people, over HTTP as upstream has them.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response, StatusCode};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use jiff::Timestamp;
use kube_api::serve::{METRICS_CONTENT_TYPE, metrics_text};
use kube_cluster_compose::Failure;
use kube_netproxy::{Mode, Settings, Status};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

type Codes = Family<[(&'static str, &'static str); 1], Counter>;

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";
/// Questions answered at a time, and the time to ask one in.
const CONNECTIONS: usize = 128;
const PATIENCE: Duration = Duration::from_secs(10);

/// What the process says about itself.
#[doc(hidden)]
#[expect(missing_debug_implementations, reason = "no public API")]
pub struct Serving {
    health: SocketAddr,
    metrics: SocketAddr,
    hard_fail: bool,
    state: Arc<State>,
}

struct State {
    status: watch::Receiver<Status>,
    patience: Duration,
    mode: &'static str,
    config: String,
    registry: Registry,
    healthz: Codes,
    livez: Codes,
}

type Answer = (StatusCode, &'static str, String);

impl Serving {
    /// The endpoints that `settings` name.
    pub fn new(settings: &Settings, status: watch::Receiver<Status>, mut registry: Registry) -> Self {
        let (healthz, livez) = (Codes::default(), Codes::default());
        let ours = registry.sub_registry_with_prefix("kubeproxy");
        ours.register("proxy_healthz", "Cumulative proxy healthz HTTP status", healthz.clone());
        ours.register("proxy_livez", "Cumulative proxy livez HTTP status", livez.clone());
        let state = State {
            status,
            patience: settings.sync_period * 2,
            mode: if settings.mode == Mode::Userspace { "userspace" } else { "nftables" },
            config: settings.to_configz(),
            registry,
            healthz,
            livez,
        };
        Self {
            health: settings.healthz_address,
            metrics: settings.metrics_address,
            hard_fail: settings.bind_hard_fail,
            state: Arc::new(state),
        }
    }

    /// Answers until `shutdown`; ends before only if it cannot and has to.
    pub async fn run(self, shutdown: CancellationToken) -> Failure {
        let serve = async |address, answer| match listen(address, self.state.clone(), answer).await {
            Err(error) if !self.hard_fail => {
                tracing::error!(%error, "failed to serve kube-proxy's health or metrics");
                Ok(())
            }
            ended => ended,
        };
        let both =
            async { tokio::try_join!(serve(self.health, State::health), serve(self.metrics, State::people)) };
        match shutdown.run_until_cancelled(both).await {
            Some(Err(error)) => error,
            _ => std::future::pending().await,
        }
    }
}

async fn listen(
    address: SocketAddr,
    state: Arc<State>,
    answer: fn(&State, &str) -> Answer,
) -> Result<(), Failure> {
    if address.port() == 0 {
        return Ok(());
    }
    let listener =
        TcpListener::bind(address).await.map_err(|error| format!("listening on {address}: {error}"))?;
    let slots = Arc::new(Semaphore::new(CONNECTIONS));
    loop {
        let slot = slots.clone().acquire_owned().await?;
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(PATIENCE / 100).await;
            continue;
        };
        let state = state.clone();
        tokio::spawn(async move {
            let service = service_fn(|request: Request<hyper::body::Incoming>| {
                let response = respond(answer(&state, request.uri().path()));
                async move { Ok::<_, Infallible>(response) }
            });
            let mut server = http1::Builder::new();
            server.keep_alive(false).timer(TokioTimer::new()).header_read_timeout(PATIENCE);
            _ = tokio::time::timeout(PATIENCE * 2, server.serve_connection(TokioIo::new(stream), service))
                .await;
            drop(slot);
        });
    }
}

fn respond((status, kind, text): Answer) -> Response<String> {
    let mut response = Response::new(text);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(http::header::CONTENT_TYPE, http::HeaderValue::from_static(kind));
    headers.insert(http::header::X_CONTENT_TYPE_OPTIONS, http::HeaderValue::from_static("nosniff"));
    response
}

fn missing() -> Answer {
    (StatusCode::NOT_FOUND, TEXT, "404 page not found\n".into())
}

impl State {
    fn health(&self, path: &str) -> Answer {
        let status = self.status.borrow().clone();
        let eligible = status.node_eligible.unwrap_or(true);
        let (well, codes) = match path {
            "/healthz" => (status.is_well(self.patience) && eligible, &self.healthz),
            "/livez" => (status.is_well(self.patience), &self.livez),
            _ => return missing(),
        };
        let code = if well { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        codes.get_or_create(&[("code", if well { "200" } else { "503" })]).inc();
        let now = Timestamp::now();
        let ago = |at: tokio::time::Instant| now.saturating_sub(at.elapsed()).unwrap_or(now);
        // While all is well the time is that of the question, as upstream has it for those who compare it.
        let updated = if well { now } else { status.last_sync.map_or(Timestamp::UNIX_EPOCH, ago) };
        let family = json!({"lastUpdated": updated, "healthy": status.is_well(self.patience)});
        let mut text = json!({"lastUpdated": updated, "currentTime": now, "healthy": status.is_well(self.patience),
            "status": {"IPv4": family, "IPv6": family}});
        if path == "/healthz" {
            text["nodeEligible"] = json!(eligible);
        }
        (code, JSON, text.to_string())
    }

    fn people(&self, path: &str) -> Answer {
        match path {
            "/healthz" => (StatusCode::OK, TEXT, "ok".into()),
            "/proxyMode" => (StatusCode::OK, TEXT, self.mode.into()),
            "/configz" => (StatusCode::OK, JSON, self.config.clone()),
            "/metrics" => (StatusCode::OK, METRICS_CONTENT_TYPE, metrics_text(&self.registry)),
            _ => missing(),
        }
    }
}
