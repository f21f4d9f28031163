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

use crate::network::health::{TextResponse, metrics, plain, zpages};

type StatusCodeCounters = Family<[(&'static str, &'static str); 1], Counter>;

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
            health_timeout: health_timeout(settings),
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
        let health = self.serve(self.health, HealthHandlerState::handle_health, None);
        let metrics =
            self.serve(self.metrics, HealthHandlerState::handle_metrics, zpages::of_component("kube-proxy"));
        let both = async { tokio::try_join!(health, metrics) };

        match shutdown.run_until_cancelled(both).await {
            Some(Err(error)) => error,
            _ => std::future::pending().await,
        }
    }

    /// Serves one port. A request that is not for one of the `pages` goes to `handler`.
    async fn serve(
        &self,
        address: SocketAddr,
        handler: fn(&HealthHandlerState, &str) -> TextResponse,
        pages: Option<Arc<ZPages>>,
    ) -> Result<(), Failure> {
        let state = Arc::clone(&self.state);
        let serving = plain::serve(address, move |request| {
            if let Some(pages) = &pages
                && let Some(page) = state.handle_page(pages, request)
            {
                return page;
            }
            handler(&state, request.uri().path()).into_http()
        });

        match serving.await {
            Err(error) if !self.hard_fail => {
                tracing::error!(%error, "failed to serve kube-proxy's health or metrics; proxying continues");
                Ok(())
            }
            result => result,
        }
    }
}

/// Returns how long changes may be pending before the proxy counts as unhealthy.
pub(super) fn health_timeout(settings: &Settings) -> Duration {
    settings.sync_period * 2
}

impl HealthHandlerState {
    fn handle_health(&self, path: &str) -> TextResponse {
        let status = self.status.borrow().clone();
        let is_proxy_healthy = status.is_healthy(self.health_timeout);
        let is_node_eligible = status.node_eligible.unwrap_or(true);
        let (is_ok, counters) = match path {
            "/healthz" => (is_proxy_healthy && is_node_eligible, &self.healthz),
            "/livez" => (is_proxy_healthy, &self.livez),
            _ => return TextResponse::not_found(),
        };

        let (code, label) =
            if is_ok { (StatusCode::OK, "200") } else { (StatusCode::SERVICE_UNAVAILABLE, "503") };
        counters.get_or_create(&[("code", label)]).inc();

        // While healthy, `lastUpdated` is the request time, as upstream reports it for clients that compare
        // it with `currentTime`.
        let now = Timestamp::now();
        let last_updated = if is_ok {
            now
        } else if let Some(last_sync) = status.last_sync {
            now.saturating_sub(last_sync.elapsed()).unwrap_or(now)
        } else {
            Timestamp::UNIX_EPOCH
        };

        let family = json!({"lastUpdated": last_updated, "healthy": is_proxy_healthy});
        let mut body = json!({
            "lastUpdated": last_updated,
            "currentTime": now,
            "healthy": is_proxy_healthy,
            "status": {"IPv4": family, "IPv6": family},
        });
        if path == "/healthz" {
            body["nodeEligible"] = json!(is_node_eligible);
        }
        TextResponse::json(code, body.to_string())
    }

    /// Answers the requests to the metrics port that depend on the `Accept` header.
    fn handle_page<B>(&self, pages: &ZPages, request: &Request<B>) -> Option<Response<Full<Bytes>>> {
        if request.uri().path() != "/metrics" {
            return zpages::respond(Some(pages), request).map(|page| page.map(Full::from));
        }
        Some(metrics::render(&self.registry, Some(pages), request).into_http())
    }

    fn handle_metrics(&self, path: &str) -> TextResponse {
        match path {
            "/healthz" => TextResponse::plain(StatusCode::OK, "ok"),
            "/proxyMode" => TextResponse::plain(StatusCode::OK, self.mode),
            "/configz" => TextResponse::json(StatusCode::OK, self.config.clone()),
            _ => TextResponse::not_found(),
        }
    }
}
