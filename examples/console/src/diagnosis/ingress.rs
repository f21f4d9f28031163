//! Follows an Ingress to its Services.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{Ingress, IngressServiceBackend};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::finding::worst;
use super::ingress_controller::{self, controller_annotation, is_nginx_compatible};
use super::ingress_rule::{Rule, parse_url};
use super::kind::SERVICE;
use super::object::Metadata;
use super::policy::Source;
use super::probe::Scheme;
use super::request::RuleRequest;
use super::trace::{BrokenLink, Step, TracedRequest};
use super::{Container, Finding, Link, Observed, Route, Severity, TraceOptions, service, shadowing, tls};

/// Parts of the names of annotations with which controllers change a request, or answer it themselves.
const INTERVENING_ANNOTATIONS: [&str; 8] =
    ["rewrite", "redirect", "app-root", "auth-", "source-range", "snippet", "middlewares", "vhost"];

/// Returns the steps up to the controller, and then those from each rule to its pods.
pub(super) fn trace(ingress: &Ingress, options: &TraceOptions, observed: &Observed) -> Vec<Route> {
    let rules = select_rules(ingress, options.url.trim());

    let entry = Route::follow("Entry".into(), |route| {
        route.check("Class", ingress_controller::check_class(ingress, observed))?;
        route.check("Controller", ingress_controller::check_status(ingress, observed))?;
        for finding in tls::of_ingress(ingress, observed) {
            route.check("TLS", finding)?;
        }
        if let Err(finding) = &rules {
            route.check("Route", Finding::clone(finding))?;
        }
        Ok(())
    });

    let mut routes = vec![entry];
    for rule in rules.unwrap_or_default() {
        routes.push(Route::follow(rule.title(), |route| {
            follow_rule(route, ingress, &rule, options, observed)?;
            check_request(route, ingress, &rule, options, observed)
        }));
    }
    routes
}

/// Returns the rule that serves `url`, or all rules if it is empty. The error says why no rule serves it.
fn select_rules<'a>(ingress: &'a Ingress, url: &str) -> Result<Vec<Rule<'a>>, Box<Finding>> {
    let mut rules = Rule::all(ingress);
    if url.is_empty() {
        return Ok(rules);
    }
    let Some(uri) = parse_url(url) else {
        return Err(Finding::warning(format!("{url:?} is not a URL with a host")).into());
    };

    let matching = rules.iter().filter(|rule| rule.precedence(&uri).is_some());
    if let Some(best) = matching.max_by_key(|rule| rule.precedence(&uri)) {
        return Ok(vec![*best]);
    }

    // Patterns are not evaluated, so each of them may match.
    rules.retain(Rule::has_pattern);
    if rules.is_empty() {
        let host = uri.host().unwrap_or_default().to_ascii_lowercase();
        return Err(Finding::error(format!("no rule matches host {host:?} and path {:?}", uri.path())).into());
    }
    Ok(rules)
}

fn follow_rule(
    route: &mut Route,
    ingress: &Ingress,
    rule: &Rule<'_>,
    options: &TraceOptions,
    observed: &Observed,
) -> Result<(), BrokenLink> {
    let url = parse_url(&options.url);
    if let Some(finding) = literal_pattern(ingress, rule, observed) {
        route.check("Path", finding)?;
    }
    if url.is_some() && rule.has_pattern() && options.request.is_none() {
        route.check("Path", Finding::info("the URL was not compared with the path's pattern"))?;
    }
    if let Some(finding) = shadowing::check(ingress, rule, url.as_ref(), observed) {
        route.check("Rule", finding)?;
    }

    let Some(backend) = &rule.backend.service else {
        return route.check("Backend", service::unchecked_backend());
    };
    let proxy = Source::built_in_proxy(ingress, observed)
        .unwrap_or_else(|| Source::Proxy(ingress_controller::addresses(ingress)));
    let request = TracedRequest {
        scheme: backend_scheme(ingress, observed),
        has_client: controller_annotation(ingress, "canary-weight") != Some("0"),
        ..TracedRequest::new(options, proxy)
    };

    let link = Link::new(SERVICE, ingress.namespace(), &backend.name);
    service::follow_backend(route, &link, &backend_port(backend), &request, observed)
}

/// Adds the response to a request, or else a note on what only a request can verify.
fn check_request(
    route: &mut Route,
    ingress: &Ingress,
    rule: &Rule<'_>,
    options: &TraceOptions,
    observed: &Observed,
) -> Result<(), BrokenLink> {
    let Some(destination) = options.request else {
        if let Some(finding) = unverified_request(ingress, rule, observed) {
            route.check("Request", finding)?;
        }
        return Ok(());
    };

    let url = parse_url(&options.url);
    let scheme = options.url.trim().split_once("://").and_then(|(scheme, _)| Scheme::parse(scheme));
    let response = RuleRequest { ingress, rule, url: url.as_ref(), scheme }.send(destination, observed);

    // The response is the best evidence, so it comes first. A doubtful link may explain a failure.
    let doubts = route.steps.iter().map(|step| &step.finding).filter(|doubt| may_explain(doubt, &response));
    let hint = worst(doubts.cloned());
    route.steps.insert(0, Step { name: "Request", finding: response.with_hint(hint) });
    Ok(())
}

/// Whether the finding of another step is worth adding to the one about the response.
fn may_explain(doubt: &Finding, response: &Finding) -> bool {
    match doubt.severity {
        Severity::Ok => false,
        Severity::Info => doubt.object.is_some() && response.severity == Severity::Error,
        Severity::Warning | Severity::Error => response.severity > Severity::Ok,
    }
}

fn unverified_request(ingress: &Ingress, rule: &Rule<'_>, observed: &Observed) -> Option<Finding> {
    let prefix = rule.literal_path().trim_end_matches('/');

    let text = if let Some(key) = intervening_annotation(ingress) {
        format!("the effect of annotation {key} is not verified")
    } else if !prefix.is_empty() && !is_probed_under(prefix, ingress, rule, observed) {
        format!("it is not verified that the backend serves {prefix:?}, which it gets without a rewrite")
    } else {
        return None;
    };
    Some(Finding::info(text).remedy("Send a request through the controller with cluster why --request."))
}

/// Returns the key of an annotation that changes requests, or answers them in place of the backend.
fn intervening_annotation(ingress: &Ingress) -> Option<&str> {
    for (key, value) in ingress.metadata.annotations.as_ref()? {
        if value != "false" && INTERVENING_ANNOTATIONS.iter().any(|part| key.contains(part)) {
            return Some(key.as_str());
        }
    }
    None
}

/// Whether the backend's pods have a readiness probe for a path under `prefix`.
fn is_probed_under(prefix: &str, ingress: &Ingress, rule: &Rule<'_>, observed: &Observed) -> bool {
    let Some(name) = rule.service_name() else { return false };
    let Some(service) = observed.get::<Service>(ingress.namespace(), name).found() else { return false };
    let pods = observed.pods_of(service).unwrap_or_default();

    pods.into_iter()
        .flat_map(Container::all)
        .any(|container| readiness_path(&container).is_some_and(|path| path.starts_with(prefix)))
}

fn readiness_path<'a>(container: &'a Container<'_>) -> Option<&'a str> {
    container.spec.readiness_probe.as_ref()?.http_get.as_ref()?.path.as_deref()
}

fn backend_port(backend: &IngressServiceBackend) -> IntOrString {
    let port = backend.port.clone().unwrap_or_default();
    match port.number {
        Some(number) => IntOrString::Int(number),
        None => IntOrString::String(port.name.unwrap_or_default()),
    }
}

/// Returns the protocol that the controller speaks to backends, if it is known.
fn backend_scheme(ingress: &Ingress, observed: &Observed) -> Option<Scheme> {
    if controller_annotation(ingress, "ssl-passthrough") == Some("true") {
        return None;
    }
    if let Some(protocol) = controller_annotation(ingress, "backend-protocol") {
        return Scheme::parse(protocol);
    }

    // The defaults of other controllers are not known.
    if is_nginx_compatible(ingress, observed) { Some(Scheme::Http) } else { None }
}

/// Finds a wildcard or regular expression in a path that the controller takes literally.
fn literal_pattern(ingress: &Ingress, rule: &Rule<'_>, observed: &Observed) -> Option<Finding> {
    if !rule.has_pattern() || uses_regex(ingress) {
        return None;
    }

    // With this path type, another controller may evaluate the pattern without an annotation.
    if rule.path_type() == "ImplementationSpecific" && !is_nginx_compatible(ingress, observed) {
        return None;
    }

    let remedy =
        "A path of type Prefix needs no wildcard. A regular expression needs the use-regex annotation.";
    Some(
        Finding::warning(format!("path {:?} is matched literally, not as a pattern", rule.path()))
            .remedy(remedy),
    )
}

fn uses_regex(ingress: &Ingress) -> bool {
    controller_annotation(ingress, "use-regex") == Some("true")
        || controller_annotation(ingress, "rewrite-target").is_some()
        || controller_annotation(ingress, "path-regex").is_some()
}
