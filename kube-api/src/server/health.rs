//! `/healthz`, `/livez` and `/readyz`.

use http::{HeaderValue, Response, StatusCode};
use kube_api_storage::body::Body;

use super::call::Call;
use super::{Inner, answer};

/// What a stock server does after its start, under its names. Here all of it is done before the first request is answered.
const STARTED: &[&str] = &[
    "start-apiserver-admission-initializer",
    "generic-apiserver-start-informers",
    "priority-and-fairness-config-consumer",
    "priority-and-fairness-filter",
    "storage-object-count-tracker-hook",
    "start-apiextensions-informers",
    "start-apiextensions-controllers",
    "crd-informer-synced",
    "start-system-namespaces-controller",
    "start-cluster-authentication-info-controller",
    "start-service-ip-repair-controllers",
    "rbac/bootstrap-roles",
    "scheduling/bootstrap-system-priority-classes",
    "priority-and-fairness-config-producer",
    "bootstrap-controller",
    "bootstrap",
    "start-kube-aggregator-informers",
    "apiservice-status-local-available-controller",
    "apiservice-status-remote-available-controller",
    "apiservice-registration-controller",
    "kube-apiserver-autoregistration",
    "apiservice-openapi-controller",
];

/// A check, and why it failed if it did.
type Check = (String, Option<&'static str>);

impl Inner {
    pub(super) async fn health(&self, call: &Call, parts: &[&str]) -> Response<Body> {
        let (root, one) =
            parts.split_first().map_or(("", String::new()), |(root, rest)| (*root, rest.join("/")));
        let checks = self.checks(root).await;
        if !one.is_empty() {
            return match checks.into_iter().find(|(name, _)| *name == one) {
                Some((_, None)) => plain(StatusCode::OK, "ok".to_owned()),
                Some((_, Some(why))) => {
                    plain(StatusCode::INTERNAL_SERVER_ERROR, format!("internal server error: {why}\n"))
                }
                None => super::document::not_found(),
            };
        }
        let query = call.query();
        let excluded: Vec<&str> = query.all("exclude").collect();
        let (lines, failed) = report(&checks, &excluded);
        match (failed, query.get("verbose").is_some()) {
            (true, _) => plain(StatusCode::INTERNAL_SERVER_ERROR, format!("{lines}{root} check failed\n")),
            (false, true) => plain(StatusCode::OK, format!("{lines}{root} check passed\n")),
            (false, false) => plain(StatusCode::OK, "ok".to_owned()),
        }
    }

    /// `/metrics/slis`: the same checks for Prometheus.
    pub(super) async fn health_metrics(&self) -> Response<Body> {
        let mut text =
            "# HELP kubernetes_healthcheck Whether a check passes.\n# TYPE kubernetes_healthcheck gauge\n"
                .to_owned();
        for root in ["healthz", "livez", "readyz"] {
            for (name, failure) in self.checks(root).await {
                let passes = u8::from(failure.is_none());
                text.push_str(&format!("kubernetes_healthcheck{{name={name:?},type={root:?}}} {passes}\n"));
            }
        }
        plain(StatusCode::OK, text)
    }

    async fn checks(&self, root: &str) -> Vec<Check> {
        let failure = |fails: bool, why| fails.then_some(why);
        let is_well = self.registry.store.status().await.is_ok_and(|status| status.failure.is_none());
        let catalog = self.registry.catalog();
        let lags = catalog.caches().any(|(.., cache)| cache.sizes().revision == 0);
        let mut checks: Vec<Check> =
            [("ping", None), ("log", None), ("etcd", failure(!is_well, "the store is not well"))]
                .map(|(name, failure)| (name.to_owned(), failure))
                .into();
        // To start this server again mends no other one.
        let encrypted = self.registry.encrypted.as_ref().filter(|_| root != "livez");
        let keys = encrypted.and_then(|store| store.encryption().health());
        checks.extend(keys.map(|well| {
            ("kms-providers".to_owned(), failure(!well, "a key management service is not well"))
        }));
        if root == "readyz" {
            checks.push(("etcd-readiness".to_owned(), failure(!is_well, "the store is not well")));
            checks
                .push(("informer-sync".to_owned(), failure(lags, "1 or more watch caches have no list yet")));
        }
        checks.extend(STARTED.iter().map(|name| (format!("poststarthook/{name}"), None)));
        checks.push(("autoregister-completion".to_owned(), None));
        if root == "readyz" {
            let closes = self.closing.has_begun();
            checks.push(("shutdown".to_owned(), failure(closes, "process is shutting down")));
        }
        checks
    }
}

/// A line for each check, and whether one has failed that counts.
fn report(checks: &[Check], excluded: &[&str]) -> (String, bool) {
    let (mut lines, mut failed) = (String::new(), false);
    for (name, failure) in checks {
        let counts = !excluded.contains(&name.as_str());
        failed |= counts && failure.is_some();
        lines.push_str(&match (counts, failure) {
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
    let mut response = answer::text(code, text);
    response.headers_mut().insert("x-content-type-options", HeaderValue::from_static("nosniff"));
    response
}
