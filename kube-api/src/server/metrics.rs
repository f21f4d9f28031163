//! Prometheus metrics under upstream's names. Label values come only from constants or cluster objects, never
//! from a request.
//!
//! Upstream's `workqueue_*` metrics are absent, because the API server has no work queues.

mod build_info;
mod cache_activity;
mod requests;
mod storage;
mod store;

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use http::{HeaderValue, Method, Response, StatusCode};
use kube_api_http::body::Body;
use kube_api_http::request::{RequestInfo, Verb};
use kube_api_kinds::kinds::{Kind, Kinds};
use kube_shared_telemetry::prometheus::MetricsPage;
use prometheus_client::registry::Registry;

use super::respond;
use crate::catalog::ServedApiCatalog;
use crate::net::outbound;
use crate::net::serve::process_metrics::write_process_metrics;
use requests::RequestMetrics;

pub(crate) use requests::{RequestOutcome, ResponseMetricsRecorder};
pub(crate) use store::{InstrumentedStore, StoreMetrics};

type LabelValue = Cow<'static, str>;

/// The label value for any resource or subresource that the server does not know.
const OTHER: LabelValue = LabelValue::Borrowed("other");
const NONE: LabelValue = LabelValue::Borrowed("");

/// The metric labels of a request. They come from the server's own tables, so a client cannot create new
/// label values.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct RequestLabels {
    verb: &'static str,
    group: LabelValue,
    version: LabelValue,
    resource: LabelValue,
    subresource: LabelValue,
    scope: &'static str,
    component: &'static str,
    dry_run: &'static str,
}

/// The parts of a request that its metric labels depend on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LabeledRequest<'r> {
    pub(crate) info: Option<&'r RequestInfo>,
    pub(crate) method: &'r Method,
    pub(crate) is_dry_run: bool,
    pub(crate) is_apply: bool,
}

impl RequestLabels {
    pub(crate) fn new(kinds: &Kinds, request: LabeledRequest<'_>) -> Self {
        let plain = Self {
            verb: method_label(request.method),
            group: NONE,
            version: NONE,
            resource: NONE,
            subresource: NONE,
            scope: "",
            component: "apiserver",
            dry_run: if request.is_dry_run { "All" } else { "" },
        };

        let Some(info) = request.info else { return plain };
        if !info.is_resource {
            return plain.with_path(&info.path);
        }
        let Some(kind) = kinds.find(&info.group, &info.version, &info.resource) else {
            return Self { resource: OTHER, ..plain };
        };

        let scope = RequestScope::of(info, kind);
        let verb = verb_label(request, info, scope);
        let subresource = match info.subresource.as_str() {
            "" => NONE,
            name => kind.subresource(name).map_or(OTHER, |subresource| subresource.name.clone()),
        };

        Self {
            verb,
            group: kind.group.clone(),
            version: kind.version.clone(),
            resource: kind.plural.clone(),
            subresource,
            scope: scope.label(),
            ..plain
        }
    }

    /// Names the health endpoints, as upstream. All other paths share one label set.
    fn with_path(self, path: &str) -> Self {
        match ["/healthz", "/livez", "/readyz"].into_iter().find(|endpoint| *endpoint == path) {
            Some(endpoint) => Self { subresource: endpoint.into(), component: "", ..self },
            None => self,
        }
    }

    /// Returns all labels but `dry_run`, which only the counter and the duration of requests have.
    fn labels(&self) -> [(&'static str, &str); 7] {
        [
            ("verb", self.verb),
            ("group", &self.group),
            ("version", &self.version),
            ("resource", &self.resource),
            ("subresource", &self.subresource),
            ("scope", self.scope),
            ("component", self.component),
        ]
    }

    fn is_watch(&self) -> bool {
        self.verb == "WATCH"
    }
}

/// The API server's metrics.
#[derive(Debug)]
pub(crate) struct ApiServerMetrics {
    registry: Registry,
    requests: RequestMetrics,
    /// `None` if the metrics cover only requests.
    stored: Option<StorageHandles>,
    /// The number of series that the last pruning kept.
    series_after_prune: AtomicUsize,
}

/// The object registry and the store request metrics, used to prune the series of deleted CRDs.
#[derive(Debug)]
struct StorageHandles {
    objects: Arc<crate::registry::Registry>,
    store_metrics: StoreMetrics,
}

impl ApiServerMetrics {
    /// Creates the metrics for a server's object registry and its store requests.
    pub(crate) fn new(objects: &Arc<crate::registry::Registry>, store_metrics: StoreMetrics) -> Self {
        let mut metrics = Self::empty();

        let registry = &mut metrics.registry;
        registry.register_collector(Box::new(storage::StorageMetricsCollector(Arc::clone(objects))));
        registry.register_collector(Box::new(store_metrics.clone()));
        registry.register_collector(Box::new(build_info::BuildInfoCollector(objects.level())));
        registry.register_collector(Box::new(objects.admission.timings.metrics.clone()));
        registry.register_collector(Box::new(outbound::WebhookCertificateCollector));
        registry.register_collector(Box::new(crate::policy::auth::JwtMetricsCollector));

        metrics.stored = Some(StorageHandles { objects: Arc::clone(objects), store_metrics });
        metrics
    }

    /// Creates metrics that cover only requests.
    fn empty() -> Self {
        let mut registry = Registry::default();
        let requests = RequestMetrics::default();
        registry.register_collector(Box::new(requests.clone()));
        Self { registry, requests, stored: None, series_after_prune: AtomicUsize::new(0) }
    }

    /// Returns the Prometheus registry, where other modules register their collectors.
    pub(crate) fn registry(&mut self) -> &mut Registry {
        &mut self.registry
    }

    /// Records the remaining lifetime of a client certificate, in seconds.
    pub(crate) fn observe_certificate_lifetime(&self, seconds: i64) {
        self.requests.observe_certificate_lifetime(seconds);
    }

    /// Records a request. The returned observer tracks the response until it is dropped.
    pub(crate) fn observe(&self, target: RequestLabels, outcome: RequestOutcome) -> ResponseMetricsRecorder {
        // Also prune the series of deleted CRDs here, in case the metrics are never scraped. Pruning visits
        // all series, so it waits until their number has doubled. Pruning on DELETE requests would miss the
        // CRDs that are deleted through another API server.
        if self.series_count() > 2 * self.series_after_prune.load(Ordering::Relaxed) {
            self.prune_deleted_crd_series();
        }
        self.requests.observe(target, outcome)
    }

    /// Drops the series of custom resources whose CRD is gone.
    fn prune_deleted_crd_series(&self) {
        let Some(StorageHandles { objects, store_metrics }) = &self.stored else { return };
        let catalog = objects.catalog();
        let cached: HashSet<_> = catalog.caches().map(|(group, plural, _)| (group, plural)).collect();

        self.requests.retain(|labels| !is_deleted_crd(&catalog, &cached, &labels.group, &labels.resource));
        store_metrics.retain(|group, plural| !is_deleted_crd(&catalog, &cached, group, plural));
        self.series_after_prune.store(self.series_count(), Ordering::Relaxed);
    }

    /// Counts the request and store series, where those of one label set or stored resource count as one.
    fn series_count(&self) -> usize {
        let store_series = self.stored.as_ref().map_or(0, |stored| stored.store_metrics.resource_count());
        self.requests.series_count() + store_series
    }

    /// Renders the metrics in the format that this `Accept` header prefers.
    pub(crate) fn response(&self, accept: Option<&HeaderValue>) -> Response<Body> {
        self.prune_deleted_crd_series();

        let accept = accept.and_then(|accept| accept.to_str().ok()).unwrap_or_default();
        let page = MetricsPage::render(accept, |text| {
            write_process_metrics(text);
            text.registry(&self.registry);
        });

        let body = Body::from(bytes::Bytes::from(page.body));
        respond::with_content_type(StatusCode::OK, HeaderValue::from_static(page.content_type), body)
    }
}

/// Whether a resource may have come from a CRD and is gone. `cached` has the group and plural of each watch cache.
fn is_deleted_crd(
    catalog: &ServedApiCatalog,
    cached: &HashSet<(&str, &str)>,
    group: &str,
    plural: &str,
) -> bool {
    // A CRD's group always contains a dot.
    group.contains('.') && !cached.contains(&(group, plural)) && catalog.resource(group, plural).is_none()
}

/// The extent of a resource request, as the `scope` label has it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RequestScope {
    Object,
    Namespace,
    Cluster,
}

impl RequestScope {
    fn of(info: &RequestInfo, kind: &Kind) -> Self {
        // A list or watch of built-in objects counts as one of a collection, even if it selects a single name.
        let is_collection =
            matches!(info.verb, Verb::List | Verb::Watch) && kind.rules.crd_versions().is_none();
        let names_object = !info.name.is_empty() && !is_collection;

        if names_object || info.verb == Verb::Create {
            Self::Object
        } else if info.namespace.is_empty() {
            Self::Cluster
        } else {
            Self::Namespace
        }
    }

    fn label(self) -> &'static str {
        match self {
            Self::Object => "resource",
            Self::Namespace => "namespace",
            Self::Cluster => "cluster",
        }
    }
}

/// Returns the `verb` label of a resource request, which is its HTTP method unless a more specific label exists.
fn verb_label(request: LabeledRequest<'_>, info: &RequestInfo, scope: RequestScope) -> &'static str {
    if matches!(info.subresource.as_str(), "log" | "exec" | "attach" | "portforward" | "proxy") {
        return "CONNECT";
    }

    match info.verb {
        Verb::Watch => "WATCH",
        Verb::Get | Verb::List if scope == RequestScope::Object => "GET",
        Verb::List => "LIST",
        Verb::Patch if request.is_apply => "APPLY",
        _ => method_label(request.method),
    }
}

fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET | Method::HEAD => "GET",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::PATCH => "PATCH",
        Method::DELETE => "DELETE",
        _ => "OTHER",
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kube_api_http::body::BodyObserver;

    use super::*;

    fn outcome(code: StatusCode) -> RequestOutcome {
        let took = Duration::from_millis(300);
        let waited = Duration::from_millis(200);
        RequestOutcome {
            code,
            duration: took,
            waited,
            is_terminated: code == StatusCode::TOO_MANY_REQUESTS,
            is_long_running: false,
        }
    }

    fn labels(info: Option<&RequestInfo>, method: &Method, is_dry_run: bool) -> RequestLabels {
        RequestLabels::new(Kinds::builtin(), LabeledRequest { info, method, is_dry_run, is_apply: false })
    }

    fn scrape(metrics: &ApiServerMetrics) -> String {
        kube_shared_telemetry::prometheus::TextEncoder::render(|text| text.registry(&metrics.registry))
    }

    #[test]
    fn request_metrics_use_upstream_names_and_labels() {
        let metrics = ApiServerMetrics::empty();
        let target = |method: &Method, path: &str, query: &str| {
            let info = RequestInfo::parse(method, path, query).unwrap();
            labels(Some(&info), method, query.contains("dryRun"))
        };
        let pods = "/api/v1/namespaces/a/pods";
        metrics.observe(target(&Method::GET, pods, ""), outcome(StatusCode::OK)).on_chunk(2000);
        drop(
            metrics
                .observe(target(&Method::POST, pods, "dryRun=All"), outcome(StatusCode::TOO_MANY_REQUESTS)),
        );
        let watch = RequestOutcome { is_long_running: true, ..outcome(StatusCode::OK) };
        let watching = metrics.observe(target(&Method::GET, pods, "watch=true"), watch);
        watching.on_chunk(3000);
        let of = |verb: &str, scope: &str| {
            format!(
                "{{verb=\"{verb}\",group=\"\",version=\"v1\",resource=\"pods\",subresource=\"\",scope=\"{scope}\",component=\"apiserver\""
            )
        };
        let list = of("LIST", "namespace");
        let create = of("POST", "resource");
        let watch = of("WATCH", "namespace");
        let text = scrape(&metrics);
        for line in [
            format!("apiserver_request_total{list},dry_run=\"\",code=\"200\"}} 1"),
            format!("apiserver_request_total{create},dry_run=\"All\",code=\"429\"}} 1"),
            format!("apiserver_request_terminations_total{create},code=\"429\"}} 1"),
            format!("apiserver_request_terminations_total{list},code=\"429\"}} 0"),
            format!("apiserver_request_duration_seconds_sum{list},dry_run=\"\"}} 0.3"),
            format!("apiserver_request_sli_duration_seconds_sum{list}}} 0.1"),
            format!("apiserver_response_sizes_sum{list}}} 2000"),
            format!("apiserver_longrunning_requests{watch}}} 1"),
            "apiserver_watch_events_total{group=\"\",version=\"v1\",resource=\"pods\"} 1".to_owned(),
            "apiserver_watch_events_sizes_sum{group=\"\",version=\"v1\",resource=\"pods\"} 3000".to_owned(),
        ] {
            assert!(text.contains(&line), "{line}\n{text}");
        }

        let counted = format!("apiserver_request_total{watch},dry_run=\"\",code=\"200\"}} 1");
        assert!(!text.contains(&counted));
        drop(watching);
        assert!(scrape(&metrics).contains(&counted));
        assert!(scrape(&metrics).contains(&format!("apiserver_longrunning_requests{watch}}} 0")));
    }

    #[test]
    fn sli_metric_counts_long_running_requests_except_watches() {
        let metrics = ApiServerMetrics::empty();
        for (path, query) in [("/api/v1/namespaces/a/pods/b/log", ""), ("/api/v1/pods", "watch=true")] {
            let info = RequestInfo::parse(&Method::GET, path, query).unwrap();
            let long = RequestOutcome { is_long_running: true, ..outcome(StatusCode::OK) };
            drop(metrics.observe(labels(Some(&info), &Method::GET, false), long));
        }

        let text = scrape(&metrics);
        let counts =
            text.lines().filter(|line| line.starts_with("apiserver_request_sli_duration_seconds_count"));
        let counted = Vec::from_iter(counts.filter(|line| line.ends_with(" 1")));
        assert!(matches!(counted[..], [line] if line.contains("CONNECT")), "{counted:?}");
    }

    #[tokio::test]
    async fn series_of_deleted_crds_are_bounded_without_scrapes() {
        let store = Arc::new(kube_store::MemoryStore::new());
        let server = crate::ApiServer::builder(store).build().await.unwrap();
        let metrics = &server.0.metrics;
        let observe = |group: &'static str, resource: String| {
            let labels = labels(None, &Method::GET, false);
            let labels = RequestLabels { group: group.into(), resource: resource.into(), ..labels };
            drop(metrics.observe(labels, outcome(StatusCode::OK)));
        };
        observe("networking.k8s.io", "ingresses".to_owned());
        let initial_count = metrics.series_count();
        for number in 0..10 * initial_count {
            observe("example.com", format!("deleted{number}"));
        }
        assert!(metrics.series_count() <= 2 * initial_count + 1, "{}", metrics.series_count());
        assert!(scrape(metrics).contains(r#"version="",resource="ingresses""#));
    }

    #[test]
    fn security_metric_labels_never_come_from_client_input() {
        let metrics = ApiServerMetrics::empty();
        let mut seen = HashSet::new();
        let mut observe = |method: &str, path: &str, code: u16| {
            let method = Method::from_bytes(method.as_bytes()).unwrap();
            let info = RequestInfo::parse(&method, path, "").ok();
            let target = labels(info.as_ref(), &method, false);
            drop(metrics.observe(target.clone(), outcome(StatusCode::from_u16(code).unwrap())));
            seen.insert(target);
        };
        observe("GET", "/api/v1/namespaces/a/pods/b/status", 200);
        for at in 0..100 {
            for code in [200, 400, 403, 404, 413, 500, 600 + at] {
                observe("GET", &format!("/api/v1/made-up-{at}"), code);
                observe("POST", &format!("/apis/made-up-{at}.io/v{at}/pods"), code);
                observe("GET", &format!("/api/v1/namespaces/a/pods/b/made-up-{at}"), code);
                observe(&format!("MADEUP{at}"), "/api/v1/pods", code);
                observe("GET", &format!("/made-up-{at}"), code);
            }
        }
        assert_eq!(seen.len(), 6, "{seen:?}");
        let text = scrape(&metrics);
        assert!(!text.to_ascii_lowercase().contains("made") && !text.contains("code=\"6"), "{text}");
        assert!(
            text.contains("verb=\"GET\",group=\"\",version=\"v1\",resource=\"pods\",subresource=\"status\""),
            "{text}"
        );
    }
}
