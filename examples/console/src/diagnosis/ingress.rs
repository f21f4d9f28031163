//! Follows an Ingress to its Services.

use http::Uri;
use serde_json::Value;

use super::kind::{INGRESS_CLASS, SERVICE};
use super::object::{explanation, is_before, last_seen, name, namespace, plain};
use super::policy::{PROXY_DENIED, Source};
use super::probe::Scheme;
use super::request::RuleRequest;
use super::trace::{Step, TracedRequest, unreadable};
use super::{
    Container, Finding, Link, Lookup, Observed, Route, Severity, TraceOptions, service, shadowing, tls,
};
use crate::target::{items, text};

/// Parts of the names of annotations with which controllers change a request, or answer it themselves.
const INTERVENING_ANNOTATIONS: [&str; 8] =
    ["rewrite", "redirect", "app-root", "auth-", "source-range", "snippet", "middlewares", "vhost"];
/// The controllers with the annotations and defaults of ingress-nginx.
const NGINX_COMPATIBLE: [&str; 2] = ["k8s.io/ingress-nginx", "cluster.local/ingress"];

/// One path of an Ingress, or its default backend.
pub(crate) struct Rule<'a> {
    pub(super) host: &'a str,
    /// Null for the default backend.
    path: &'a Value,
    pub(crate) backend: &'a Value,
}

impl<'a> Rule<'a> {
    pub(crate) fn all(ingress: &'a Value) -> Vec<Self> {
        let paths = items(&ingress["spec"]["rules"]).iter().flat_map(|rule| {
            let host = text(&rule["host"]);
            items(&rule["http"]["paths"]).iter().map(move |path| Self {
                host,
                path,
                backend: &path["backend"],
            })
        });
        let default = ingress["spec"].get("defaultBackend").map(|backend| Self {
            host: "",
            path: &Value::Null,
            backend,
        });
        paths.chain(default).collect()
    }

    pub(super) fn has_same_match(&self, other: &Self) -> bool {
        let key = |rule: &Self| match text(&rule.path["pathType"]) {
            "Exact" => (true, text(&rule.path["path"])),
            _ => (false, text(&rule.path["path"]).trim_end_matches('/')),
        };
        self.path.is_object() && other.path.is_object() && self.host == other.host && key(self) == key(other)
    }

    fn has_pattern(&self) -> bool {
        text(&self.path["path"]).contains(['*', '(', '[', '?'])
    }

    /// Returns the path up to its first pattern.
    pub(super) fn literal_path(&self) -> &'a str {
        let path = text(&self.path["path"]);
        path.split_once(['*', '(', '[', '?', '$']).map_or(path, |(start, _)| start.trim_end_matches('.'))
    }

    pub(super) fn may_match(&self, url: &Uri) -> bool {
        self.precedence(url).is_some() || (self.has_pattern() && url.path().starts_with(self.literal_path()))
    }

    pub(super) fn title(&self) -> String {
        match (self.path.is_null(), self.host) {
            (true, _) => "Default backend".into(),
            (false, "") => format!("*{}", text(&self.path["path"])),
            (false, host) => format!("{host}{}", text(&self.path["path"])),
        }
    }

    /// Returns the rule's precedence for a request, or `None` if it does not match.
    pub(super) fn precedence(&self, url: &Uri) -> Option<impl Ord + use<>> {
        let host = url.host().unwrap_or_default().to_ascii_lowercase();
        let path = url.path();
        let host_rank = match self.host.strip_prefix("*.") {
            Some(domain) => host.split_once('.').is_some_and(|(_, rest)| rest == domain).then_some(1)?,
            None if self.host.is_empty() => 0,
            None => (self.host == host).then_some(2)?,
        };
        let own = text(&self.path["path"]);
        let is_exact = self.path["pathType"] == "Exact";
        let matches = match text(&self.path["pathType"]) {
            "Exact" => path == own,
            "Prefix" => path
                .strip_prefix(own.trim_end_matches('/'))
                .is_some_and(|it| it.is_empty() || it.starts_with('/')),
            _ => path.starts_with(own),
        };
        matches.then_some((host_rank, own.len(), is_exact))
    }
}

pub(super) fn trace(ingress: &Value, options: &TraceOptions, observed: &Observed) -> Vec<Route> {
    let rules = matching_rules(ingress, options.url.trim());
    let entry = Route::follow("Entry".into(), |route| {
        route.check("Class", class(ingress, observed))?;
        route.check("Controller", controller(ingress, observed))?;
        for finding in tls::of_ingress(ingress, observed) {
            route.check("TLS", finding)?;
        }
        route.check("Route", Finding::clone(rules.as_ref().err()?))
    });

    let follow = |rule: Rule<'_>| {
        Route::follow(rule.title(), |route| {
            follow_rule(route, ingress, &rule, options, observed)?;
            check_request(route, ingress, &rule, options, observed)
        })
    };
    [entry].into_iter().chain(rules.unwrap_or_default().into_iter().map(follow)).collect()
}

fn follow_rule(
    route: &mut Route,
    ingress: &Value,
    rule: &Rule<'_>,
    options: &TraceOptions,
    observed: &Observed,
) -> Option<()> {
    let url = parse_url(options.url.trim());
    if let Some(finding) = literal_pattern(ingress, rule, observed) {
        route.check("Path", finding)?;
    }
    if url.is_some() && rule.has_pattern() && options.request.is_none() {
        route.check("Path", Finding::info("the URL was not compared with the path's pattern"))?;
    }
    if let Some(finding) = shadowing::check(ingress, rule, url.as_ref(), observed) {
        route.check("Rule", finding)?;
    }

    let Some(backend) = rule.backend.get("service") else {
        return route.check("Backend", unchecked_backend());
    };
    let link = Link::new(SERVICE, namespace(ingress), text(&backend["name"]));
    let port = backend["port"].get("number").unwrap_or(&backend["port"]["name"]);
    let proxy =
        Source::built_in_proxy(ingress, observed).unwrap_or(Source::Proxy(service::addresses(ingress)));
    let request = TracedRequest {
        scheme: backend_scheme(ingress, observed),
        has_client: annotation(ingress, "canary-weight") != Some("0"),
        ..TracedRequest::new(options, proxy)
    };
    follow_service(route, &link, port, &request, observed)
}

/// Adds the response to a request, or else what only a request can verify.
fn check_request(
    route: &mut Route,
    ingress: &Value,
    rule: &Rule<'_>,
    options: &TraceOptions,
    observed: &Observed,
) -> Option<()> {
    let Some(destination) = options.request else {
        return route.check("Request", unverified_request(ingress, rule, observed)?);
    };
    let url = parse_url(options.url.trim());
    let scheme = options.url.trim().split_once("://").and_then(|(scheme, _)| Scheme::parse(scheme));
    let response = RuleRequest { ingress, rule, url: url.as_ref(), scheme }.send(destination, observed);

    // The response is the best evidence, so it comes first. A doubtful link may explain a failure.
    let explains = |doubt: &Finding| match doubt.severity {
        Severity::Ok => false,
        Severity::Info => doubt.object.is_some() && response.severity == Severity::Error,
        _ => response.severity > Severity::Ok,
    };
    let hint = super::finding::worst(route.steps.iter().map(|it| it.finding.clone()).filter(explains));
    route.steps.insert(0, Step { name: "Request", finding: response.with_hint(hint) });
    Some(())
}

fn unverified_request(ingress: &Value, rule: &Rule<'_>, observed: &Observed) -> Option<Finding> {
    let mut annotations = ingress["metadata"]["annotations"].as_object().into_iter().flatten();
    let intervening = annotations
        .find(|(key, value)| *value != "false" && INTERVENING_ANNOTATIONS.iter().any(|it| key.contains(it)));

    let prefix = rule.literal_path().trim_end_matches('/');
    let text = match intervening {
        Some((key, _)) => format!("the effect of annotation {key} is not verified"),
        None if prefix.is_empty() || is_probed_under(prefix, ingress, rule, observed) => return None,
        None => {
            format!("it is not verified that the backend serves {prefix:?}, which it gets without a rewrite")
        }
    };
    Some(Finding::info(text).remedy("Send a request through the controller with cluster why --request."))
}

/// Whether the backend's pods have a readiness probe for a path under `prefix`.
fn is_probed_under(prefix: &str, ingress: &Value, rule: &Rule<'_>, observed: &Observed) -> bool {
    let service = observed.get(SERVICE, namespace(ingress), text(&rule.backend["service"]["name"])).found();
    let pods = service.and_then(|it| observed.pods_of(it)).unwrap_or_default();

    let mut containers = pods.iter().flat_map(Container::all);
    containers.any(|it| text(&it.spec["readinessProbe"]["httpGet"]["path"]).starts_with(prefix))
}

/// Returns the Ingresses among `objects` that match `url` best, or all of them if none matches.
pub(crate) fn best_matches(objects: &[Value], url: &str) -> Vec<Link> {
    let url = parse_url(url.trim());
    let rank = |ingress: &Value| {
        let url = url.as_ref()?;
        let rules = Rule::all(ingress);
        let precedence = rules.iter().filter_map(|rule| rule.precedence(url)).max();
        let may_match = precedence.is_some() || rules.iter().any(Rule::has_pattern);
        may_match.then_some(precedence)
    };

    let ingresses = objects.iter().filter(|it| it["kind"] == "Ingress");
    let best = ingresses.clone().filter_map(rank).max();
    ingresses.filter(|it| rank(it) == best).map(Link::to).collect()
}

pub(super) fn unchecked_backend() -> Finding {
    Finding::info("a backend that is not a Service is not checked")
}

/// Returns the rule that serves `url`, or all rules if it is empty.
fn matching_rules<'a>(ingress: &'a Value, url: &str) -> Result<Vec<Rule<'a>>, Box<Finding>> {
    let rules = Rule::all(ingress);
    if url.is_empty() {
        return Ok(rules);
    }
    let uri = parse_url(url).ok_or_else(|| Finding::warning(format!("{url:?} is not a URL with a host")))?;
    let host = uri.host().unwrap_or_default().to_ascii_lowercase();
    let path = uri.path();
    let has_patterns = rules.iter().any(Rule::has_pattern);
    let matching = rules.into_iter().filter_map(|rule| Some((rule.precedence(&uri)?, rule)));
    match matching.max_by(|(a, _), (b, _)| a.cmp(b)) {
        Some((_, rule)) => Ok(vec![rule]),
        // Patterns are not evaluated, so each of them may match.
        None if has_patterns => Ok(Rule::all(ingress).into_iter().filter(Rule::has_pattern).collect()),
        None => Err(Finding::error(format!("no rule matches host {host:?} and path {path:?}")).into()),
    }
}

pub(super) fn follow_service(
    route: &mut Route,
    link: &Link,
    port: &Value,
    request: &TracedRequest<'_>,
    observed: &Observed,
) -> Option<()> {
    let title = format!("Service {:?}", link.name);
    let service = match observed.get(SERVICE, &link.namespace, &link.name) {
        Lookup::Found(service) => service,
        Lookup::Unknown => return route.check("Service", unreadable(&title)),
        Lookup::Missing => {
            let finding = Finding::error(format!("{title} does not exist in namespace {:?}", link.namespace));
            return route
                .check("Service", finding.remedy("Create the Service, or correct the backend's name."));
        }
    };
    let ports = items(&service["spec"]["ports"]);
    let found = ports.iter().find(|it| it["port"] == *port || it["name"] == *port);
    let finding = match found.is_some() || service["spec"]["externalName"].is_string() {
        true => Finding::ok(format!("{title} has port {}", plain(port))),
        false => {
            let numbers = Vec::from_iter(ports.iter().map(|it| it["port"].to_string())).join(", ");
            Finding::error(format!("{title} has no port {port}, only [{numbers}]"))
                .remedy("A backend names the Service's port, not its target port.")
        }
    };
    route.check("Service", finding.about(link.clone()))?;
    service::follow_port(route, service, found.unwrap_or(&Value::Null), request, observed)
}

fn parse_url(url: &str) -> Option<Uri> {
    let absolute = if url.contains("://") { url.to_owned() } else { format!("http://{url}") };
    absolute.parse().ok()
}

/// Returns the annotation with this name, under any controller's prefix.
pub(super) fn annotation<'a>(ingress: &'a Value, name: &str) -> Option<&'a str> {
    let mut all = ingress["metadata"]["annotations"].as_object()?.iter();
    all.find(|(key, _)| key.rsplit('/').next() == Some(name))?.1.as_str()
}

/// Returns the protocol that the controller speaks to backends, if known.
fn backend_scheme(ingress: &Value, observed: &Observed) -> Option<Scheme> {
    if annotation(ingress, "ssl-passthrough") == Some("true") {
        return None;
    }
    if let Some(protocol) = annotation(ingress, "backend-protocol") {
        return Scheme::parse(protocol);
    }

    is_nginx_compatible(ingress, observed).then_some(Scheme::Http)
}

fn is_nginx_compatible(ingress: &Value, observed: &Observed) -> bool {
    NGINX_COMPATIBLE.contains(&controller_name(ingress, observed))
}

/// Returns the controller of the Ingress's class, or nothing if it is unknown.
pub(super) fn controller_name<'a>(ingress: &Value, observed: &'a Observed) -> &'a str {
    let class = find_class(ingress, observed.list(INGRESS_CLASS, "").unwrap_or_default());
    class.map_or("", |it| text(&it["spec"]["controller"]))
}

fn uses_regex(ingress: &Value) -> bool {
    annotation(ingress, "use-regex") == Some("true")
        || ["rewrite-target", "path-regex"].into_iter().any(|it| annotation(ingress, it).is_some())
}

/// Finds a wildcard or regular expression in a path that the controller takes literally.
fn literal_pattern(ingress: &Value, rule: &Rule<'_>, observed: &Observed) -> Option<Finding> {
    if !rule.has_pattern() || uses_regex(ingress) {
        return None;
    }

    let is_literal =
        rule.path["pathType"] != "ImplementationSpecific" || is_nginx_compatible(ingress, observed);
    is_literal.then(|| {
        Finding::warning(format!("path {} is matched literally, not as a pattern", rule.path["path"])).remedy(
            "A path of type Prefix needs no wildcard. A regular expression needs the use-regex annotation.",
        )
    })
}

pub(super) fn class_name(ingress: &Value) -> &str {
    let annotated = ingress["metadata"]["annotations"]["kubernetes.io/ingress.class"].as_str();
    ingress["spec"]["ingressClassName"].as_str().or(annotated).unwrap_or_default()
}

fn find_class<'a>(ingress: &Value, classes: &'a [Value]) -> Option<&'a Value> {
    classes.iter().find(|class| match class_name(ingress) {
        "" => class["metadata"]["annotations"]["ingressclass.kubernetes.io/is-default-class"] == "true",
        wanted => name(class) == wanted,
    })
}

fn class(ingress: &Value, observed: &Observed) -> Finding {
    let class_name = class_name(ingress);
    let Some(classes) = observed.list(INGRESS_CLASS, "") else { return unreadable("IngressClasses") };
    if let Some(class) = find_class(ingress, classes) {
        let text = format!("class {:?} is served by {}", name(class), text(&class["spec"]["controller"]));
        return Finding::ok(text).about(Link::to(class));
    }
    let problem = match class_name {
        "" => "the Ingress has no class, and no IngressClass is the default".to_owned(),
        _ => format!("IngressClass {class_name:?} does not exist"),
    };
    let known = Vec::from_iter(classes.iter().map(name)).join(", ");
    // Some controllers serve Ingresses without a matching class, and then publish an address.
    let severity = if service::addresses(ingress).is_empty() { Severity::Error } else { Severity::Info };
    Finding::new(
        severity,
        format!("{problem} (the cluster has: {})", if known.is_empty() { "none" } else { &known }),
    )
    .remedy("Set ingressClassName to a class that exists, or install an ingress controller.")
}

fn controller(ingress: &Value, observed: &Observed) -> Finding {
    // A warning from before the last edit may be about something that has been corrected.
    let edits = items(&ingress["metadata"]["managedFields"]).iter().filter(|it| it["subresource"].is_null());
    let edited = edits.map(|it| text(&it["time"])).max().unwrap_or_default();
    let is_current_warning = |it: &&Value| it["type"] == "Warning" && !is_before(last_seen(it), edited);
    // Events outlive their cause, so Services, NetworkPolicies and TLS Secrets are judged by their own steps.
    let is_checked = |it: &Value| {
        matches!(text(&it["reason"]), "ServiceNotFound" | PROXY_DENIED)
            || text(&it["message"]).contains(tls::SECRET_TYPE)
    };
    let events = observed.events(ingress).into_iter().filter(is_current_warning).filter(|it| !is_checked(it));
    let reports = events.map(|event| {
        let severity =
            if event["reason"] == "IgnoredAnnotation" { Severity::Info } else { Severity::Warning };
        Finding::new(severity, "the ingress controller has reported a problem").detail(explanation(event))
    });
    if let Some(report) = super::finding::worst(reports) {
        return report;
    }
    match service::addresses(ingress)[..] {
        [] => Finding::warning("no ingress controller has published an address for it")
            .remedy("Check that the controller of its class runs."),
        ref all => Finding::ok(format!("it is served at {}", all.join(", "))),
    }
}
