//! The `/healthz`, `/livez` and `/readyz` endpoints.

use http::{Response, StatusCode};
use kube_api_http::body::Body;
use kube_shared_telemetry::prometheus::{MetricType, TextEncoder};

use super::call::ApiRequest;
use super::{ApiServerState, respond};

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
const ENDPOINTS: [&str; 3] = ["healthz", "livez", "readyz"];

/// A health check's name and, if it failed, the reason.
type HealthCheckResult = (String, Option<&'static str>);

impl ApiServerState {
    pub(super) async fn health(&self, call: &ApiRequest, parts: &[&str]) -> Response<Body> {
        let (endpoint, check_name) =
            parts.split_first().map_or(("", String::new()), |(endpoint, rest)| (*endpoint, rest.join("/")));
        let checks = self.run_health_checks(endpoint).await;
        if !check_name.is_empty() {
            return match checks.into_iter().find(|(name, _)| *name == check_name) {
                Some((_, None)) => respond::text(StatusCode::OK, "ok"),
                Some((_, Some(reason))) => {
                    plain(StatusCode::INTERNAL_SERVER_ERROR, format!("internal server error: {reason}\n"))
                }
                None => super::non_resource::not_found(),
            };
        }
        let query = call.query();
        let excluded: Vec<&str> = query.all("exclude").collect();
        let (lines, failed) = report(&checks, &excluded);
        match (failed, query.get("verbose").is_some()) {
            (true, _) => {
                plain(StatusCode::INTERNAL_SERVER_ERROR, format!("{lines}{endpoint} check failed\n"))
            }
            (false, true) => plain(StatusCode::OK, format!("{lines}{endpoint} check passed\n")),
            (false, false) => plain(StatusCode::OK, "ok".to_owned()),
        }
    }

    /// Serves `/metrics/slis`, which reports the health checks as Prometheus metrics.
    pub(super) async fn health_metrics(&self) -> Response<Body> {
        let mut encoder = TextEncoder::default();
        encoder.family("kubernetes_healthcheck", MetricType::Gauge, "Whether a check passes.");
        for endpoint in ENDPOINTS {
            for (name, failure) in self.run_health_checks(endpoint).await {
                encoder.sample(&[("name", name.as_str()), ("type", endpoint)], u8::from(failure.is_none()));
            }
        }
        plain(StatusCode::OK, encoder.finish())
    }

    /// Returns the path of each single check.
    pub(super) fn health_paths(&self) -> impl Iterator<Item = String> {
        ENDPOINTS.into_iter().flat_map(|endpoint| {
            self.health_checks(endpoint, None).into_iter().map(move |(name, _)| format!("/{endpoint}/{name}"))
        })
    }

    async fn run_health_checks(&self, endpoint: &str) -> Vec<HealthCheckResult> {
        let is_store_healthy =
            self.registry.store.status().await.is_ok_and(|status| status.failure.is_none());
        self.health_checks(endpoint, (!is_store_healthy).then_some("the store is not well"))
    }

    fn health_checks(&self, endpoint: &str, store_failure: Option<&'static str>) -> Vec<HealthCheckResult> {
        let failure = |fails: bool, reason| fails.then_some(reason);
        let catalog = self.registry.catalog();
        let is_unsynced = catalog.caches().any(|(.., cache)| cache.revision() == 0);
        let mut checks: Vec<HealthCheckResult> = [("ping", None), ("log", None), ("etcd", store_failure)]
            .map(|(name, failure)| (name.to_owned(), failure))
            .into();
        // KMS health is left out of `/livez`, because restarting this server cannot fix the KMS.
        let encrypted = self.registry.encrypted.as_ref().filter(|_| endpoint != "livez");
        let keys = encrypted.and_then(|store| store.encryption().health());
        checks.extend(keys.map(|is_healthy| {
            ("kms-providers".to_owned(), failure(!is_healthy, "a key management service is not well"))
        }));
        // Upstream has no such check, so it is listed only when it fails.
        if self.registry.tasks.has_failed() {
            checks.push(("background-tasks".to_owned(), Some("a background task has panicked")));
        }
        if endpoint == "readyz" {
            checks.push(("etcd-readiness".to_owned(), store_failure));
            checks.push((
                "informer-sync".to_owned(),
                failure(is_unsynced, "1 or more watch caches have no list yet"),
            ));
        }
        checks.extend(POST_START_HOOKS.iter().map(|name| (format!("poststarthook/{name}"), None)));
        checks.extend(LATE_CHECKS.map(|name| (name.to_owned(), None)));
        if endpoint == "readyz" {
            let is_shutting_down = self.shutdown.has_begun();
            checks.push(("shutdown".to_owned(), failure(is_shutting_down, "process is shutting down")));
        }
        checks
    }
}

/// Returns one line per check, and whether any check that is not excluded failed.
fn report(checks: &[HealthCheckResult], excluded: &[&str]) -> (String, bool) {
    let mut lines = String::new();
    let mut failed = false;
    for (name, failure) in checks {
        let is_included = !excluded.contains(&name.as_str());
        failed |= is_included && failure.is_some();
        lines.push_str(&match (is_included, failure) {
            (false, _) => format!("[+]{name} excluded: ok\n"),
            (true, None) => format!("[+]{name} ok\n"),
            (true, Some(_)) => format!("[-]{name} failed: reason withheld\n"),
        });
    }
    let unknown = excluded.iter().filter(|name| !checks.iter().any(|(known, _)| known == *name));
    let mut unknown: Vec<String> = unknown.map(|name| format!("{name:?}")).collect();
    unknown.sort();
    unknown.dedup();
    if !unknown.is_empty() {
        let names = unknown.join(",");
        lines.push_str(&format!("warn: some health checks cannot be excluded: no matches for {names}\n"));
    }
    (lines, failed)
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
