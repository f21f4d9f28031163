//! Counters in upstream's names. Labels come from the server's own words only, or from those of the cluster's objects, never from a request.
//!
//! Upstream's `workqueue_*` are missing: nothing in this process works off a queue of keys.

mod process;
mod requests;
mod storage;
mod store;

use std::borrow::Cow;
use std::sync::Arc;

use http::{HeaderValue, Method, Response};
use kube_api_kinds::kinds::Kinds;
use kube_api_storage::body::Body;
use kube_api_storage::request::{RequestInfo, Verb};
use prometheus_client::registry::Registry;

use crate::net::outbound;
use crate::net::serve::{METRICS_CONTENT_TYPE, metrics_text};
use requests::Requests;

pub(crate) use requests::{Outcome, Sent};
pub(crate) use store::{Calls, MeasuredStore};

type Text = Cow<'static, str>;

/// What is counted as one, whatever it was that the server does not know.
const OTHER: Text = Text::Borrowed("other");
const NONE: Text = Text::Borrowed("");

/// What a request was about, in the words of the server's own tables: a client that makes up names makes up no labels.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Target {
    verb: &'static str,
    group: Text,
    version: Text,
    resource: Text,
    subresource: Text,
    scope: &'static str,
    dry_run: &'static str,
}

impl Target {
    pub(crate) fn new(kinds: &Kinds, info: Option<&RequestInfo>, method: &Method, is_dry_run: bool) -> Self {
        let dry_run = if is_dry_run { "All" } else { "" };
        let method = method_label(method);
        let plain = |resource| {
            let (group, version, subresource) = (NONE, NONE, NONE);
            Self { verb: method, group, version, resource, subresource, scope: "", dry_run }
        };
        let Some(info) = info.filter(|info| info.is_resource) else { return plain(NONE) };
        let Some(kind) = kinds.find(&info.group, &info.version, &info.resource) else { return plain(OTHER) };
        Self {
            verb: verb_label(&info.verb).unwrap_or(method),
            group: kind.group.clone(),
            version: kind.version.clone(),
            resource: kind.plural.clone(),
            subresource: match info.subresource.as_str() {
                "" => NONE,
                name => kind.subresource(name).map_or(OTHER, |part| part.name.clone()),
            },
            scope: match (info.name.is_empty(), info.namespace.is_empty()) {
                (false, _) => "resource",
                (true, false) => "namespace",
                (true, true) => "cluster",
            },
            dry_run,
        }
    }

    fn labels(&self) -> [(&'static str, &str); 8] {
        [
            ("verb", self.verb),
            ("dry_run", self.dry_run),
            ("group", &self.group),
            ("version", &self.version),
            ("resource", &self.resource),
            ("subresource", &self.subresource),
            ("scope", self.scope),
            ("component", "apiserver"),
        ]
    }

    fn is_watch(&self) -> bool {
        self.verb == "WATCH"
    }
}

/// What is counted.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    requests: Requests,
}

impl Metrics {
    /// What is counted of a server over these objects, and of its calls to the store.
    pub(crate) fn new(objects: &Arc<crate::registry::Registry>, calls: Calls) -> Self {
        let mut metrics = Self::empty();
        metrics.registry.register_collector(Box::new(storage::Storage(Arc::clone(objects))));
        metrics.registry.register_collector(Box::new(calls));
        metrics.registry.register_collector(Box::new(process::Process(objects.level())));
        metrics.registry.register_collector(Box::new(objects.admission.reviews.counts.clone()));
        metrics.registry.register_collector(Box::new(outbound::Calls));
        metrics
    }

    fn empty() -> Self {
        let (mut registry, requests) = (Registry::default(), Requests::default());
        registry.register_collector(Box::new(requests.clone()));
        Self { registry, requests }
    }

    /// Where other parts of the server add what they count.
    pub(crate) fn registry(&mut self) -> &mut Registry {
        &mut self.registry
    }

    /// Counts a client's certificate that is good for so many seconds.
    pub(crate) fn certificate(&self, seconds: i64) {
        self.requests.certificate(seconds);
    }

    /// Counts a request, and its answer for as long as what this returns is kept.
    pub(crate) fn observe(&self, target: Target, outcome: Outcome) -> Sent {
        self.requests.observe(target, outcome)
    }

    pub(crate) fn response(&self) -> Response<Body> {
        let mut response = Response::new(Body::from(metrics_text(&self.registry)));
        response
            .headers_mut()
            .insert(http::header::CONTENT_TYPE, HeaderValue::from_static(METRICS_CONTENT_TYPE));
        response
    }
}

fn method_label(method: &Method) -> &'static str {
    match *method {
        Method::GET => "GET",
        Method::POST => "POST",
        Method::PUT => "PUT",
        Method::PATCH => "PATCH",
        Method::DELETE => "DELETE",
        Method::HEAD => "HEAD",
        _ => "OTHER",
    }
}

fn verb_label(verb: &Verb) -> Option<&'static str> {
    Some(match verb {
        Verb::Get => "GET",
        Verb::List => "LIST",
        Verb::Watch => "WATCH",
        Verb::Create => "CREATE",
        Verb::Update => "UPDATE",
        Verb::Patch => "PATCH",
        Verb::Delete => "DELETE",
        Verb::DeleteCollection => "DELETECOLLECTION",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;
    use std::time::Duration;

    use http::StatusCode;

    use kube_api_storage::body::Observer;

    use super::*;

    fn outcome(code: StatusCode) -> Outcome {
        let (took, waited) = (Duration::from_millis(300), Duration::from_millis(200));
        Outcome { code, took, waited, ended: code == StatusCode::TOO_MANY_REQUESTS, lasts: false }
    }

    fn page(metrics: &Metrics) -> String {
        metrics_text(&metrics.registry)
    }

    #[test]
    fn dashboards_find_what_they_read() {
        let metrics = Metrics::empty();
        let target = |method: &Method, path: &str, query: &str| {
            let info = RequestInfo::parse(method, path, query).unwrap();
            Target::new(Kinds::builtin(), Some(&info), method, query.contains("dryRun"))
        };
        let pods = "/api/v1/namespaces/a/pods";
        metrics.observe(target(&Method::GET, pods, ""), outcome(StatusCode::OK)).piece(2000);
        drop(
            metrics
                .observe(target(&Method::POST, pods, "dryRun=All"), outcome(StatusCode::TOO_MANY_REQUESTS)),
        );
        let watch = Outcome { lasts: true, ..outcome(StatusCode::OK) };
        let watching = metrics.observe(target(&Method::GET, pods, "watch=true"), watch);
        watching.piece(3000);
        let of = |verb: &str, dry_run: &str| {
            format!(
                "{{verb=\"{verb}\",dry_run=\"{dry_run}\",group=\"\",version=\"v1\",resource=\"pods\",subresource=\"\",scope=\"namespace\",component=\"apiserver\""
            )
        };
        let text = page(&metrics);
        for line in [
            format!("apiserver_request_total{},code=\"200\"}} 1", of("LIST", "")),
            format!("apiserver_request_terminations_total{},code=\"429\"}} 1", of("CREATE", "All")),
            format!("apiserver_request_terminations_total{},code=\"429\"}} 0", of("LIST", "")),
            format!("apiserver_request_duration_seconds_sum{}}} 0.3", of("LIST", "")),
            format!("apiserver_request_sli_duration_seconds_sum{}}} 0.1", of("LIST", "")),
            format!("apiserver_response_sizes_sum{}}} 2000", of("LIST", "")),
            format!("apiserver_longrunning_requests{}}} 1", of("WATCH", "")),
            "apiserver_watch_events_total{group=\"\",version=\"v1\",resource=\"pods\"} 1".to_owned(),
            "apiserver_watch_events_sizes_sum{group=\"\",version=\"v1\",resource=\"pods\"} 3000".to_owned(),
        ] {
            assert!(text.contains(&line), "{line}\n{text}");
        }
        drop(watching);
        assert!(page(&metrics).contains(&format!("apiserver_longrunning_requests{}}} 0", of("WATCH", ""))));
    }

    #[test]
    fn security_19_no_label_comes_from_a_client() {
        let (metrics, mut seen) = (Metrics::empty(), HashSet::new());
        let mut ask = |method: &str, path: &str, code: u16| {
            let method = Method::from_bytes(method.as_bytes()).unwrap();
            let info = RequestInfo::parse(&method, path, "").ok();
            let target = Target::new(Kinds::builtin(), info.as_ref(), &method, false);
            drop(metrics.observe(target.clone(), outcome(StatusCode::from_u16(code).unwrap())));
            seen.insert(target);
        };
        ask("GET", "/api/v1/namespaces/a/pods/b/status", 200);
        for at in 0..100 {
            for code in [200, 400, 403, 404, 413, 500, 600 + at] {
                ask("GET", &format!("/api/v1/made-up-{at}"), code);
                ask("POST", &format!("/apis/made-up-{at}.io/v{at}/pods"), code);
                ask("GET", &format!("/api/v1/namespaces/a/pods/b/made-up-{at}"), code);
                ask(&format!("MADEUP{at}"), "/api/v1/pods", code);
                ask("GET", &format!("/made-up-{at}"), code);
            }
        }
        assert_eq!(seen.len(), 6, "{seen:?}");
        let text = page(&metrics);
        assert!(!text.to_ascii_lowercase().contains("made") && !text.contains("code=\"6"), "{text}");
        assert!(
            text.contains(
                "verb=\"GET\",dry_run=\"\",group=\"\",version=\"v1\",resource=\"pods\",subresource=\"status\""
            ),
            "{text}"
        );
    }
}
