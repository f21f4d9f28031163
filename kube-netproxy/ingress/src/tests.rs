use std::sync::Arc;

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use serde_json::{Value, json};

use crate::config::Config;
use crate::resources::service::ServiceWithSlices;
use crate::routing::routes::Routes;

fn from_json<T: serde::de::DeserializeOwned>(value: Value) -> Arc<T> {
    Arc::new(serde_json::from_value(value).unwrap())
}

fn ingress(name: &str, created: u8, spec: Value) -> Arc<Ingress> {
    let created = format!("2026-01-0{created}T00:00:00Z");
    let metadata = json!({"name": name, "namespace": "shop", "creationTimestamp": created});
    from_json(json!({"metadata": metadata, "spec": spec}))
}

fn service_backend(service: &str) -> Value {
    json!({"service": {"name": service, "port": {"number": 80}}})
}

fn rule(host: &str, paths: &[(&str, &str, &str)]) -> Value {
    let path = |(kind, path, service): &(&str, &str, &str)| json!({"pathType": kind, "path": path, "backend": service_backend(service)});
    json!({"host": host, "http": {"paths": paths.iter().map(path).collect::<Vec<_>>()}})
}

/// A Service lookup in which every Service has the port `http` (80) and one ready endpoint.
pub(crate) fn find_service(namespace: &str, name: &str) -> ServiceWithSlices {
    let service = json!({"metadata": {"name": name, "namespace": namespace}, "spec": {"ports": [{"name": "udp", "port": 80, "protocol": "UDP"}, {"name": "http", "port": 80}]}});
    let slice = json!({"metadata": {"name": name}, "addressType": "IPv4", "ports": [{"name": "http", "port": 8080}, {"name": "x", "port": 1}],
        "endpoints": [{"addresses": ["10.0.0.1"]}, {"addresses": ["10.0.0.2"], "conditions": {"ready": false}}]});
    ServiceWithSlices { service: Some(from_json(service)), slices: vec![from_json(slice)] }
}

/// Builds routes through the public constructor.
pub(crate) fn routes_with(
    ingresses: &[Arc<Ingress>],
    classes: &[Arc<k8s_openapi::api::networking::v1::IngressClass>],
    config: &Config,
    find: fn(&str, &str) -> ServiceWithSlices,
) -> Routes {
    Routes::new(ingresses, classes, config, &|namespace, name| {
        let found = find(namespace, name);
        (found.service, found.slices)
    })
}

fn routes(ingresses: &[Arc<Ingress>]) -> Routes {
    routes_with(ingresses, &[], &Config { classless: true, ..Config::default() }, find_service)
}

#[track_caller]
fn assert_routes_to(routes: &Routes, host: &str, path: &str, expected: &str) {
    let found = routes.find(host, path).map_or("", |backend| backend.name.as_str());
    assert_eq!(found.trim_start_matches("shop/").trim_end_matches(":80"), expected, "{host}{path}");
}

/// Checks the `pathType` examples from the Ingress API documentation.
#[test]
fn ingress_path_types_match_documented_examples() {
    for (kind, path, request_path, matches) in [
        ("Prefix", "/", "/any/path", true),
        ("Exact", "/foo", "/foo", true),
        ("Exact", "/foo", "/bar", false),
        ("Exact", "/foo", "/foo/", false),
        ("Exact", "/foo/", "/foo", false),
        ("Prefix", "/foo", "/foo", true),
        ("Prefix", "/foo", "/foo/", true),
        ("Prefix", "/foo/", "/foo", true),
        ("Prefix", "/foo/", "/foo/", true),
        ("Prefix", "/aaa/bb", "/aaa/bbb", false),
        ("Prefix", "/aaa/bbb", "/aaa/bbb", true),
        ("Prefix", "/aaa/bbb/", "/aaa/bbb", true),
        ("Prefix", "/aaa/bbb", "/aaa/bbb/", true),
        ("Prefix", "/aaa/bbb", "/aaa/bbb/ccc", true),
        ("Prefix", "/aaa/bbb", "/aaa/bbbxyz", false),
        ("ImplementationSpecific", "", "/any", true),
    ] {
        let routes = routes(&[ingress("i", 1, json!({"rules": [rule("a.test", &[(kind, path, "s")])]}))]);
        assert_routes_to(&routes, "a.test", request_path, if matches { "s" } else { "" });
    }
}

#[test]
fn ingress_most_specific_rule_wins() {
    let one = json!({"rules": [
        rule("a.test", &[("Prefix", "/", "root"), ("Prefix", "/a/b", "long"), ("Prefix", "/a", "short"), ("Exact", "/a", "exact")]),
        rule("*.a.test", &[("Prefix", "/", "wild")]), rule("", &[("Prefix", "/only", "anyhost")])]});
    let two = json!({"defaultBackend": service_backend("rest"), "rules": [rule("a.test", &[("Prefix", "/a", "late")]), rule("b.test", &[])]});
    let routes = routes(&[
        ingress("two", 2, two),
        ingress("one", 1, one),
        ingress("all", 3, json!({"defaultBackend": service_backend("last")})),
    ]);
    assert_routes_to(&routes, "A.test:8080", "/", "root");
    assert_routes_to(&routes, "a.test.", "/a/b/c", "long");
    assert_routes_to(&routes, "a.test", "/a/c", "short");
    assert_routes_to(&routes, "a.test", "/a", "exact");
    assert_routes_to(&routes, "x.a.test", "/only", "wild");
    assert_routes_to(&routes, "x.y.a.test", "/", "last");
    assert_routes_to(&routes, "x.y.a.test", "/only", "anyhost");
    assert_routes_to(&routes, "b.test", "/", "rest");
    assert_routes_to(&routes, "[::1]:80", "/", "last");
}

#[test]
fn ingress_class_selects_served_ingresses() {
    let class = |name: &str, controller: &str| -> Arc<IngressClass> {
        from_json(json!({"metadata": {"name": name}, "spec": {"controller": controller}}))
    };
    let classes = [class("ours", "cluster.local/ingress"), class("theirs", "example.com/ingress")];
    let served = |class: Option<&str>, old: Option<&str>, classless| {
        let mut one = Ingress::clone(&ingress(
            "i",
            1,
            json!({"ingressClassName": class, "defaultBackend": service_backend("s")}),
        ));
        let old = old.map(|old| [("kubernetes.io/ingress.class".to_owned(), old.to_owned())].into());
        one.metadata.annotations = old;
        let config = Config { classless, ..Config::default() };
        routes_with(&[Arc::new(one)], &classes, &config, find_service).find("a", "/").is_some()
    };
    assert!(
        served(Some("ours"), None, false) && served(None, Some("ours"), false) && served(None, None, true)
    );
    assert!(
        !served(Some("theirs"), None, true)
            && !served(None, Some("theirs"), true)
            && !served(None, None, false)
    );
    assert!(!served(Some("missing"), None, true));
}

#[test]
fn ingress_backend_resolves_port_by_number_or_name() {
    let port = |port: Value| {
        let backend = json!({"service": {"name": "s", "port": port}});
        let routes = routes(&[ingress("i", 1, json!({"defaultBackend": backend}))]);
        routes.find("a", "/").unwrap().endpoints.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(port(json!({"number": 80})), ["10.0.0.1:8080"]);
    assert_eq!(port(json!({"name": "http"})), ["10.0.0.1:8080"]);
    assert!(port(json!({"number": 81})).is_empty() && port(json!({"name": "x"})).is_empty());
}

#[test]
fn default_backend_beside_rules_takes_unknown_hosts_unless_restricted() {
    let spec = json!({"defaultBackend": service_backend("rest"), "rules": [rule("a.test", &[("Prefix", "/a", "a")])]});
    let mut open = ingress("i", 1, spec);
    let other = ingress("j", 2, json!({"rules": [rule("b.test", &[("Prefix", "/b", "b")])]}));
    let both = routes(&[open.clone(), other]);
    for (host, expected) in [("a.test", "rest"), ("unknown.test", "rest"), ("b.test", "")] {
        assert_routes_to(&both, host, "/", expected);
    }
    annotate(&mut open, "auth-url", "https://$host/auth");
    assert!(routes(&[open]).find("unknown.test", "/").is_none());
}

fn annotate(ingress: &mut Arc<Ingress>, name: &str, value: &str) {
    let annotations = Arc::make_mut(ingress).metadata.annotations.get_or_insert_default();
    annotations.insert(format!("nginx.ingress.kubernetes.io/{name}"), value.to_owned());
}

/// Builds an Ingress without rules that has these ingress-nginx annotations.
pub(crate) fn annotated_ingress(annotations: &[(&str, &str)]) -> Arc<Ingress> {
    let mut ingress = ingress("i", 1, json!({}));
    for (name, value) in annotations {
        annotate(&mut ingress, name, value);
    }
    ingress
}

/// Builds the routes of `ingress`, in a cluster where the Service `out` is an `ExternalName` for `target`.
fn routes_with_external_name(ingress: Arc<Ingress>, target: &str) -> (Routes, String) {
    let spec = json!({"type": "ExternalName", "externalName": target});
    let out = from_json(json!({"metadata": {"name": "out", "namespace": "shop"}, "spec": spec}));
    let find = |namespace: &str, name: &str| match name {
        "out" => ServiceWithSlices { service: Some(Arc::clone(&out)), slices: Vec::new() },
        "gone" => ServiceWithSlices::default(),
        _ => find_service(namespace, name),
    };
    let (routes, problems) = Routes::build(&[ingress], &find, &|_, _| None);
    (routes, problems.concat().iter().map(|problem| problem.reason).collect())
}

#[tokio::test]
async fn external_name_backend_reaches_only_allowed_destinations() {
    let to_out = || ingress("i", 1, json!({"defaultBackend": service_backend("out")}));
    for (target, endpoints, event) in [
        ("web.shop.svc.cluster.local.", "[10.0.0.1:8080]", ""),
        ("198.51.100.9", "[198.51.100.9:80]", ""),
        ("gone.shop.svc", "[]", "ServiceNotFound"),
        ("127.0.0.1", "[]", "DestinationRefused"),
    ] {
        let (routes, events) = routes_with_external_name(to_out(), target);
        let backend = routes.find("a", "/").unwrap();
        assert_eq!(
            (format!("{:?}", backend.endpoints).as_str(), events.as_str()),
            (endpoints, event),
            "{target}"
        );
    }
    let (routes, _) = routes_with_external_name(to_out(), "localhost");
    let backend = routes.find("a", "/").unwrap();
    assert_eq!(backend.external.as_ref().unwrap().resolve(backend).await.unwrap().0.endpoints, []);
}

#[test]
fn default_backend_annotation_replaces_service_without_endpoints() {
    for (service, stand_in, expected) in
        [("gone", "sorry", "sorry"), ("web", "sorry", "web"), ("gone", "bank/web", "gone")]
    {
        let mut ingress = ingress("i", 1, json!({"defaultBackend": service_backend(service)}));
        annotate(&mut ingress, "default-backend", stand_in);
        assert_routes_to(&routes_with_external_name(ingress, "").0, "a", "/", expected);
    }
}
