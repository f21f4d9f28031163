//! Serves `/healthz` and `/livez` for load balancers, and `/metrics`, `/proxyMode`, `/configz` and z-pages, over plain
//! HTTP like upstream.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use jiff::Timestamp;
use kube_cluster_compose::Failure;
use kube_netproxy::{ProxySyncStatus, Settings};
use kube_shared_telemetry::zpages::ZPages;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use serde_json::json;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::network::health::plain::{self, not_found, respond};
use crate::network::health::{metrics, zpages};

type StatusCodeCounters = Family<[(&'static str, &'static str); 1], Counter>;

const TEXT: &str = "text/plain; charset=utf-8";
const JSON: &str = "application/json";

/// The health and metrics servers of kube-proxy.
#[expect(missing_debug_implementations, reason = "no public API")]
pub struct HealthAndMetricsServers {
    health: SocketAddr,
    metrics: SocketAddr,
    hard_fail: bool,
    state: Arc<HealthHandlerState>,
}

struct HealthHandlerState {
    status: watch::Receiver<ProxySyncStatus>,
    health_timeout: Duration,
    mode: &'static str,
    config: String,
    registry: Registry,
    healthz: StatusCodeCounters,
    livez: StatusCodeCounters,
}

type TextResponse = (StatusCode, &'static str, String);

impl HealthAndMetricsServers {
    /// Creates the servers for the addresses in `settings`.
    pub fn new(
        settings: &Settings,
        status: watch::Receiver<ProxySyncStatus>,
        mut registry: Registry,
    ) -> Self {
        let healthz = StatusCodeCounters::default();
        let livez = StatusCodeCounters::default();
        let sub_registry = registry.sub_registry_with_prefix("kubeproxy");
        sub_registry.register("proxy_healthz", "Cumulative proxy healthz HTTP status", healthz.clone());
        sub_registry.register("proxy_livez", "Cumulative proxy livez HTTP status", livez.clone());
        let state = HealthHandlerState {
            status,
            health_timeout: settings.sync_period * 2,
            mode: if settings.is_userspace() { "userspace" } else { "nftables" },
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

    /// Serves until `shutdown`. Returns only if a listener fails and `bindAddressHardFail` is set.
    pub async fn run(self, shutdown: CancellationToken) -> Failure {
        let serve =
            async |address, handler, pages| match listen(address, self.state.clone(), handler, pages).await {
                Err(error) if !self.hard_fail => {
                    tracing::error!(%error, "failed to serve kube-proxy's health or metrics");
                    Ok(())
                }
                result => result,
            };
        let both = async {
            tokio::try_join!(
                serve(self.health, HealthHandlerState::handle_health, None),
                serve(self.metrics, HealthHandlerState::handle_metrics, zpages::of_component("kube-proxy"))
            )
        };
        match shutdown.run_until_cancelled(both).await {
            Some(Err(error)) => error,
            _ => std::future::pending().await,
        }
    }
}

async fn listen(
    address: SocketAddr,
    state: Arc<HealthHandlerState>,
    handler: fn(&HealthHandlerState, &str) -> TextResponse,
    pages: Option<Arc<ZPages>>,
) -> Result<(), Failure> {
    plain::serve(address, move |request| {
        let page = pages.as_deref().and_then(|pages| state.handle_page(pages, request));
        page.unwrap_or_else(|| respond(handler(&state, request.uri().path())))
    })
    .await
}

impl HealthHandlerState {
    fn handle_health(&self, path: &str) -> TextResponse {
        let status = self.status.borrow().clone();
        let eligible = status.node_eligible.unwrap_or(true);
        let (healthy, codes) = match path {
            "/healthz" => (status.is_healthy(self.health_timeout) && eligible, &self.healthz),
            "/livez" => (status.is_healthy(self.health_timeout), &self.livez),
            _ => return not_found(),
        };
        let code = if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        codes.get_or_create(&[("code", if healthy { "200" } else { "503" })]).inc();
        let now = Timestamp::now();
        let ago = |at: tokio::time::Instant| now.saturating_sub(at.elapsed()).unwrap_or(now);
        // While healthy, `lastUpdated` is the request time, as upstream reports it for clients that compare
        // it with `currentTime`.
        let updated = if healthy { now } else { status.last_sync.map_or(Timestamp::UNIX_EPOCH, ago) };
        let family = json!({"lastUpdated": updated, "healthy": status.is_healthy(self.health_timeout)});
        let mut text = json!({"lastUpdated": updated, "currentTime": now, "healthy": status.is_healthy(self.health_timeout),
            "status": {"IPv4": family, "IPv6": family}});
        if path == "/healthz" {
            text["nodeEligible"] = json!(eligible);
        }
        (code, JSON, text.to_string())
    }

    /// Answers the requests to the metrics port that depend on the `Accept` header.
    fn handle_page<B>(&self, pages: &ZPages, request: &Request<B>) -> Option<Response<Full<Bytes>>> {
        if request.uri().path() != "/metrics" {
            return zpages::respond(Some(pages), request).map(|page| page.map(Full::from));
        }
        let page = metrics::render(&self.registry, Some(pages), request);
        Some(respond((StatusCode::OK, page.content_type, page.body)))
    }

    fn handle_metrics(&self, path: &str) -> TextResponse {
        match path {
            "/healthz" => (StatusCode::OK, TEXT, "ok".into()),
            "/proxyMode" => (StatusCode::OK, TEXT, self.mode.into()),
            "/configz" => (StatusCode::OK, JSON, self.config.clone()),
            _ => not_found(),
        }
    }
}
