use std::sync::Arc;

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use serde_json::{Value, json};

use crate::{Config, Found, Routes};

fn read<T: serde::de::DeserializeOwned>(value: Value) -> Arc<T> {
    Arc::new(serde_json::from_value(value).unwrap())
}

fn ingress(name: &str, created: u8, spec: Value) -> Arc<Ingress> {
    let created = format!("2026-01-0{created}T00:00:00Z");
    let metadata = json!({"name": name, "namespace": "shop", "creationTimestamp": created});
    read(json!({"metadata": metadata, "spec": spec}))
}

fn to(service: &str) -> Value {
    json!({"service": {"name": service, "port": {"number": 80}}})
}

fn rule(host: &str, paths: &[(&str, &str, &str)]) -> Value {
    let path = |(kind, path, service): &(&str, &str, &str)| json!({"pathType": kind, "path": path, "backend": to(service)});
    json!({"host": host, "http": {"paths": paths.iter().map(path).collect::<Vec<_>>()}})
}

/// Every Service has a port `http`, 80, and an endpoint.
fn find(namespace: &str, name: &str) -> Found {
    let service = json!({"metadata": {"name": name, "namespace": namespace}, "spec": {"ports": [{"name": "udp", "port": 80, "protocol": "UDP"}, {"name": "http", "port": 80}]}});
    let slice = json!({"metadata": {"name": name}, "addressType": "IPv4", "ports": [{"name": "http", "port": 8080}, {"name": "x", "port": 1}],
        "endpoints": [{"addresses": ["10.0.0.1"]}, {"addresses": ["10.0.0.2"], "conditions": {"ready": false}}]});
    (Some(read(service)), vec![read(slice)])
}

fn routes(ingresses: &[Arc<Ingress>]) -> Routes {
    Routes::new(ingresses, &[], &Config { classless: true, ..Config::default() }, &find)
}

#[track_caller]
fn check(routes: &Routes, host: &str, path: &str, expected: &str) {
    let found = routes.find(host, path).map_or("", |backend| backend.name.as_str());
    assert_eq!(found.trim_start_matches("shop/").trim_end_matches(":80"), expected, "{host}{path}");
}

/// The table in the API's documentation.
#[test]
fn paths_match_by_whole_elements() {
    for (kind, path, asked, matches) in [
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
        check(&routes, "a.test", asked, if matches { "s" } else { "" });
    }
}

#[test]
fn the_more_special_rule_counts() {
    let one = json!({"rules": [
        rule("a.test", &[("Prefix", "/", "root"), ("Prefix", "/a/b", "long"), ("Prefix", "/a", "short"), ("Exact", "/a", "exact")]),
        rule("*.a.test", &[("Prefix", "/", "wild")]), rule("", &[("Prefix", "/only", "anyhost")])]});
    let two = json!({"defaultBackend": to("rest"), "rules": [rule("a.test", &[("Prefix", "/a", "late")]), rule("b.test", &[])]});
    let routes = routes(&[
        ingress("two", 2, two),
        ingress("one", 1, one),
        ingress("all", 3, json!({"defaultBackend": to("last")})),
    ]);
    check(&routes, "A.test:8080", "/", "root");
    check(&routes, "a.test.", "/a/b/c", "long");
    check(&routes, "a.test", "/a/c", "short");
    check(&routes, "a.test", "/a", "exact");
    check(&routes, "x.a.test", "/only", "wild");
    check(&routes, "x.y.a.test", "/", "last");
    check(&routes, "x.y.a.test", "/only", "anyhost");
    check(&routes, "b.test", "/", "rest");
    check(&routes, "[::1]:80", "/", "last");
}

#[test]
fn classes_decide_who_serves() {
    let class = |name: &str, controller: &str| -> Arc<IngressClass> {
        read(json!({"metadata": {"name": name}, "spec": {"controller": controller}}))
    };
    let classes = [class("ours", "cluster.local/ingress"), class("theirs", "example.com/ingress")];
    let served = |class: Option<&str>, old: Option<&str>, classless| {
        let mut one =
            Ingress::clone(&ingress("i", 1, json!({"ingressClassName": class, "defaultBackend": to("s")})));
        let old = old.map(|old| [("kubernetes.io/ingress.class".to_owned(), old.to_owned())].into());
        one.metadata.annotations = old;
        let config = Config { classless, ..Config::default() };
        Routes::new(&[Arc::new(one)], &classes, &config, &find).find("a", "/").is_some()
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
fn backends_have_the_endpoints_of_their_port() {
    let port = |port: Value| {
        let backend = json!({"service": {"name": "s", "port": port}});
        let routes = routes(&[ingress("i", 1, json!({"defaultBackend": backend}))]);
        routes.find("a", "/").unwrap().endpoints.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(port(json!({"number": 80})), ["10.0.0.1:8080"]);
    assert_eq!(port(json!({"name": "http"})), ["10.0.0.1:8080"]);
    assert!(port(json!({"number": 81})).is_empty() && port(json!({"name": "x"})).is_empty());
}
