//! The `/healthz`, `/livez` and `/readyz` endpoints.

use http::{Response, StatusCode};
use kube_api_http::body::Body;
use kube_shared_telemetry::prometheus::{MetricType, TextEncoder};

use super::call::ApiRequest;
use super::{ApiServerState, respond};

/// The message of a failed `etcd` or `etcd-readiness` check.
const STORE_FAILURE: &str = "the store is not well";

/// The names of upstream's post-start hooks. They always pass, because this server finishes that work before
/// it serves requests.
const POST_START_HOOKS: &[&str] = &[
    "start-apiserver-admission-initializer",
    "generic-apiserver-start-informers",
    "priority-and-fairness-config-consumer",
    "priority-and-fairness-filter",
    "storage-object-count-tracker-hook",
    "storage-readiness",
    "start-apiextensions-informers",
    "start-apiextensions-controllers",
    "crd-informer-synced",
    "start-system-namespaces-controller",
    "start-cluster-authentication-info-controller",
    "start-kube-apiserver-identity-lease-controller",
    "start-kube-apiserver-identity-lease-garbage-collector",
    "start-legacy-token-tracking-controller",
    "start-service-ip-repair-controllers",
    "rbac/bootstrap-roles",
    "scheduling/bootstrap-system-priority-classes",
    "priority-and-fairness-config-producer",
    "bootstrap-controller",
    "bootstrap",
    "start-kubernetes-service-cidr-controller",
    "start-kube-aggregator-informers",
    "apiservice-status-local-available-controller",
    "apiservice-status-remote-available-controller",
    "apiservice-registration-controller",
    "apiservice-discovery-controller",
    "kube-apiserver-autoregistration",
];
/// The checks that follow the post-start hooks, and pass for the same reason.
const LATE_CHECKS: [&str; 3] = [
    "autoregister-completion",
    "poststarthook/apiservice-openapi-controller",
    "poststarthook/apiservice-openapiv3-controller",
];

/// A health endpoint. Each has its own set of checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HealthEndpoint {
    Healthz,
    Livez,
    Readyz,
}

impl HealthEndpoint {
    const ALL: [Self; 3] = [Self::Healthz, Self::Livez, Self::Readyz];

    /// Returns the endpoint whose path is `/NAME`.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|endpoint| endpoint.name() == name)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Healthz => "healthz",
            Self::Livez => "livez",
            Self::Readyz => "readyz",
        }
    }
}

/// The result of one health check.
struct HealthCheck {
    name: String,
    /// The message that the check's own path responds with, if it has failed.
    failure: Option<&'static str>,
}

impl HealthCheck {
    fn passed(name: impl Into<String>) -> Self {
        Self { name: name.into(), failure: None }
    }

    fn failed(name: &str, message: &'static str) -> Self {
        Self { name: name.to_owned(), failure: Some(message) }
    }

    fn new(name: &str, is_healthy: bool, message: &'static str) -> Self {
        if is_healthy { Self::passed(name) } else { Self::failed(name, message) }
    }

    fn is_among(&self, names: &[&str]) -> bool {
        names.contains(&self.name.as_str())
    }
}

impl ApiServerState {
    /// Serves a health endpoint such as `readyz`, or the single check that `check_path` names below it.
    pub(super) async fn health(
        &self,
        call: &ApiRequest,
        endpoint: HealthEndpoint,
        check_path: &[&str],
    ) -> Response<Body> {
        let checks = self.run_health_checks(endpoint).await;
        if !check_path.is_empty() {
            return single_check_response(&checks, &check_path.join("/"));
        }

        let query = call.query();
        let excluded: Vec<&str> = query.all("exclude").collect();
        let report = report(&checks, &excluded);

        let name = endpoint.name();
        if checks.iter().any(|check| check.failure.is_some() && !check.is_among(&excluded)) {
            plain(StatusCode::INTERNAL_SERVER_ERROR, format!("{report}{name} check failed\n"))
        } else if query.get("verbose").is_some() {
            plain(StatusCode::OK, format!("{report}{name} check passed\n"))
        } else {
            plain(StatusCode::OK, "ok".to_owned())
        }
    }

    /// Serves `/metrics/slis`, which reports the health checks as Prometheus metrics.
    pub(super) async fn health_metrics(&self) -> Response<Body> {
        let mut encoder = TextEncoder::default();
        encoder.family("kubernetes_healthcheck", MetricType::Gauge, "Whether a check passes.");
        for endpoint in HealthEndpoint::ALL {
            for check in self.run_health_checks(endpoint).await {
                let labels = [("name", check.name.as_str()), ("type", endpoint.name())];
                encoder.sample(&labels, u8::from(check.failure.is_none()));
            }
        }
        plain(StatusCode::OK, encoder.finish())
    }

    /// Returns the path of each single check.
    pub(super) fn health_paths(&self) -> Vec<String> {
        // Only the names matter, so the store is not asked.
        let is_store_healthy = true;

        let mut paths = Vec::new();
        for endpoint in HealthEndpoint::ALL {
            for check in self.health_checks(endpoint, is_store_healthy) {
                paths.push(format!("/{}/{}", endpoint.name(), check.name));
            }
        }
        paths
    }

    async fn run_health_checks(&self, endpoint: HealthEndpoint) -> Vec<HealthCheck> {
        let is_store_healthy = match self.registry.store.status().await {
            Ok(status) => status.failure.is_none(),
            Err(error) => {
                tracing::debug!(%error, "failed to read the store's status, so its health checks fail");
                false
            }
        };
        self.health_checks(endpoint, is_store_healthy)
    }

    /// Returns the checks of an endpoint, under upstream's names.
    fn health_checks(&self, endpoint: HealthEndpoint, is_store_healthy: bool) -> Vec<HealthCheck> {
        let mut checks = vec![
            HealthCheck::passed("ping"),
            HealthCheck::passed("log"),
            HealthCheck::new("etcd", is_store_healthy, STORE_FAILURE),
        ];

        // KMS health is left out of `/livez`, because restarting this server cannot fix the KMS.
        if endpoint != HealthEndpoint::Livez
            && let Some(store) = &self.registry.encrypted
            && let Some(is_healthy) = store.encryption().health()
        {
            checks.push(HealthCheck::new(
                "kms-providers",
                is_healthy,
                "a key management service is not well",
            ));
        }

        // Upstream has no such check, so it is listed only when it fails.
        if self.registry.tasks.has_failed() {
            checks.push(HealthCheck::failed("background-tasks", "a background task has panicked"));
        }

        if endpoint == HealthEndpoint::Readyz {
            let is_synced = self.registry.catalog().caches().all(|(.., cache)| cache.revision() != 0);
            checks.push(HealthCheck::new("etcd-readiness", is_store_healthy, STORE_FAILURE));
            checks.push(HealthCheck::new(
                "informer-sync",
                is_synced,
                "1 or more watch caches have no list yet",
            ));
        }

        for hook in POST_START_HOOKS {
            checks.push(HealthCheck::passed(format!("poststarthook/{hook}")));
        }
        checks.extend(LATE_CHECKS.map(HealthCheck::passed));

        if endpoint == HealthEndpoint::Readyz {
            let is_running = !self.shutdown.has_begun();
            checks.push(HealthCheck::new("shutdown", is_running, "process is shutting down"));
        }
        checks
    }
}

fn single_check_response(checks: &[HealthCheck], name: &str) -> Response<Body> {
    let Some(check) = checks.iter().find(|check| check.name == name) else {
        return super::non_resource::not_found();
    };
    match check.failure {
        None => respond::text(StatusCode::OK, "ok"),
        Some(message) => {
            plain(StatusCode::INTERNAL_SERVER_ERROR, format!("internal server error: {message}\n"))
        }
    }
}

/// Returns one line per check, and a warning about excluded names that match no check.
fn report(checks: &[HealthCheck], excluded: &[&str]) -> String {
    let mut report = String::new();
    for check in checks {
        let name = &check.name;
        let line = if check.is_among(excluded) {
            format!("[+]{name} excluded: ok\n")
        } else if check.failure.is_some() {
            format!("[-]{name} failed: reason withheld\n")
        } else {
            format!("[+]{name} ok\n")
        };
        report.push_str(&line);
    }

    let mut unknown: Vec<String> = excluded
        .iter()
        .filter(|name| checks.iter().all(|check| check.name != **name))
        .map(|name| format!("{name:?}"))
        .collect();
    unknown.sort();
    unknown.dedup();
    if !unknown.is_empty() {
        let names = unknown.join(",");
        report.push_str(&format!("warn: some health checks cannot be excluded: no matches for {names}\n"));
    }
    report
}

fn plain(code: StatusCode, text: String) -> Response<Body> {
    respond::no_sniff(respond::text(code, text))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use http::Request;
    use kube_store::MemoryStore;
    use tower::ServiceExt;

    use crate::{ApiServer, Body, User};

    #[tokio::test(start_paused = true)]
    async fn panic_of_background_task_fails_the_server() {
        let server = ApiServer::builder(Arc::new(MemoryStore::new())).build().await.unwrap();
        let livez = async || {
            let request = Request::get("/livez").body(Body::empty()).unwrap();
            server.as_user(User::admin()).oneshot(request).await.unwrap().status()
        };
        server.0.registry.tasks.spawn("finished", async {});
        assert_eq!(livez().await, 200);

        server.0.registry.tasks.spawn("faulty", async { panic!("a requested panic") });
        let error = server.failure().await.to_string();
        assert_eq!(error, r#"Internal error occurred: the background task "faulty" has panicked"#);
        assert_eq!(livez().await, 500);
    }
}
