use serde_json::{Value, json};

use super::*;
use crate::routing::routes::Routes;
use crate::tests::find_service;

const LIMIT: usize = 64 << 10;

/// Returns an Ingress for the host `NAMESPACE.test`, whose Service has the same name as itself.
fn ingress(namespace: &str, name: &str, paths: &[String], annotation: Option<(&str, &str)>) -> Value {
    let backend = json!({"service": {"name": name, "port": {"number": 80}}});
    let paths = Vec::from_iter(
        paths.iter().map(|path| json!({"path": path, "pathType": "Prefix", "backend": backend})),
    );
    let annotations =
        Value::from_iter(annotation.map(|(key, value)| (format!("{NGINX_PREFIX}{key}"), value)));
    json!({"metadata": {"namespace": namespace, "name": name, "annotations": annotations},
        "spec": {"rules": [{"host": format!("{namespace}.test"), "http": {"paths": paths}}]}})
}

fn paths(count: usize) -> Vec<String> {
    Vec::from_iter((0..count).map(|index| format!("/p{index}")))
}

/// Adds `large` to the catch-all Ingresses of `a` and `b`. Returns the Services of `a.test/p0`, `a.test/` and `b.test/`,
/// which are empty if closed, and the names of the Ingresses with an Event.
fn route_with(large: Value) -> ([String; 3], Vec<String>) {
    let root = |namespace| ingress(namespace, "root", &["/".into()], None);
    let all = [large, root("a"), root("b")].map(|object| Arc::new(serde_json::from_value(object).unwrap()));
    let admitted = admit_ingresses(&all, LIMIT, &find_service);

    let (routes, _) = Routes::build(&admitted.ingresses, &find_service, &|_, _| None);
    let requests = [("a.test", "/p0"), ("a.test", "/"), ("b.test", "/")];
    let services = requests.map(|(host, path)| routes.find(host, path).unwrap().name.replace(":80", ""));
    (services, admitted.problems.into_iter().map(|(object, _)| object.name.unwrap()).collect())
}

#[track_caller]
fn check(large: Value, services: [&str; 3], refused: &[&str]) {
    let (actual_services, actual_refused) = route_with(large);
    assert_eq!(actual_services, services);
    assert_eq!(actual_refused, refused);
}

#[test]
fn oversized_ingress_fails_alone_and_closed() {
    let regex = Some(("use-regex", "true"));
    check(ingress("a", "large", &paths(10), None), ["a/large", "a/root", "b/root"], &[]);
    check(ingress("a", "large", &paths(10), regex), ["", "a/root", "b/root"], &["large"]);

    let mut certificates = ingress("a", "large", &paths(1), None);
    certificates["spec"]["tls"] = json!(vec![json!({"secretName": "tls"}); 200]);
    check(certificates, ["", "a/root", "b/root"], &["large"]);
}

#[test]
fn oversized_ingress_still_protects_its_whole_host() {
    let mut large = ingress("a", "large", &paths(1), Some(("auth-tls-secret", "ca")));
    large["metadata"]["annotations"]["note"] = json!("x".repeat(LIMIT));
    check(large, ["", "", "b/root"], &["large"]);
}

#[test]
fn omitted_ingress_closes_its_namespace_only_if_it_restricts_access() {
    check(ingress("a", "large", &paths(200), None), ["a/root", "a/root", "b/root"], &["large"]);

    let allowlist = Some(("allowlist-source-range", "192.0.2.0/24"));
    check(ingress("a", "large", &paths(200), allowlist), ["", "", "b/root"], &["large", "root"]);
}

#[test]
fn regex_size_counts_repetitions() {
    let states = |pattern| (regex_bytes(pattern) - regex_bytes("")) / 128;
    assert_eq!(["/a", "/a{2,30}", "(a{9}){20}"].map(states), [2, 8 + 30, (10 + 9) * 20]);
    assert_eq!(regex_bytes("((a{999}){999}){999}"), 512 << 10);
}
