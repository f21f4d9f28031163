use serde_json::{Value, json};

use super::*;
use crate::annotations::reader::NGINX_PREFIX;
use crate::routing::ownership::SHARE_HOSTS_ANNOTATION;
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

/// Returns an Ingress for one path of `a.test` that exceeds the limit by an annotation.
fn oversized(path: &str, annotation: (&str, &str)) -> Value {
    let mut large = ingress("a", "large", &[path.into()], Some(annotation));
    large["metadata"]["annotations"]["note"] = json!("x".repeat(LIMIT));
    large
}

fn admit(objects: [Value; 2]) -> (AdmittedIngresses, Routes) {
    let all = objects.map(|object| Arc::new(serde_json::from_value(object).unwrap()));
    let admitted = admit_ingresses(&all, LIMIT, &find_service);
    assert_eq!(admitted.closed, [0]);

    let (routes, _) = Routes::build(&admitted.ingresses, &find_service, &|_, _| None);
    (admitted, routes)
}

#[test]
fn oversized_ingress_still_protects_the_guests_of_its_host() {
    let mut owner = oversized("/owner", ("auth-tls-secret", "ca"));
    owner["metadata"]["annotations"][SHARE_HOSTS_ANNOTATION] = json!("b");
    let mut guest = ingress("b", "guest", &["/guest".into()], None);
    guest["spec"]["rules"][0]["host"] = json!("a.test");

    let (_, routes) = admit([owner, guest]);
    assert_eq!(routes.find("a.test", "/guest").unwrap().name, "");
}

#[test]
fn ingress_that_protects_guests_is_not_crowded_out_by_smaller_ones() {
    let mut owner = oversized("/owner", ("auth-tls-secret", "ca"));
    owner["metadata"]["annotations"][SHARE_HOSTS_ANNOTATION] = json!("b");
    let mut guest = ingress("b", "guest", &["/guest".into()], None);
    guest["spec"]["rules"][0]["host"] = json!("a.test");

    let mut all = vec![owner, guest];
    for index in 0..500 {
        let mut small = ingress("a", &format!("small-{index}"), &paths(1), None);
        small["spec"]["rules"][0]["host"] = json!("other.test");
        all.push(small);
    }
    let all = Vec::from_iter(all.into_iter().map(|object| Arc::new(serde_json::from_value(object).unwrap())));

    let admitted = admit_ingresses(&all, LIMIT, &find_service);
    let (routes, _) = Routes::build(&admitted.ingresses, &find_service, &|_, _| None);
    assert_eq!(routes.find("a.test", "/guest").unwrap().name, "");
}

#[test]
fn oversized_ingress_keeps_its_aliases_tls_hosts_and_the_certificates_that_fit() {
    let mut large = oversized("/large", ("server-alias", "alias.test"));
    let entry = |index| json!({"hosts": [format!("{index}.test")], "secretName": format!("s{index}")});
    large["spec"]["tls"] = (0..5).map(entry).chain([json!({"secretName": "all"})]).collect();

    let (admitted, routes) = admit([large, ingress("a", "root", &["/".into()], None)]);
    assert_eq!(routes.find("alias.test", "/").unwrap().name, "a/root:80");
    assert_eq!(
        ["0.test", "4.test", "a.test", "b.test"].map(|host| routes.has_tls(host)),
        [true, true, true, false]
    );

    let entries = admitted.ingresses[0].spec.iter().flat_map(|spec| spec.tls.iter().flatten());
    assert_eq!(Vec::from_iter(entries.filter_map(|tls| tls.secret_name.as_deref())), ["s0", "s1", "s2"]);
}

#[test]
fn oversized_regex_ingress_closes_all_that_it_would_match() {
    for annotation in [("use-regex", "true"), ("rewrite-target", "/")] {
        for (path, request, expected) in [
            ("/admin", "/Admin", ""),
            ("/admin", "/administrator", ""),
            ("/admin", "/shop", "a/root:80"),
            ("/admin/", "/ADMIN/users", ""),
            ("/v1.0", "/v1x0", ""),
            ("/api(/|$)(.*)", "/API/users", ""),
            ("/api(/|$)(.*)", "/shop", "a/root:80"),
            ("/a(b)|/c", "/c", ""),
            ("/a[(]|/c", "/c", ""),
        ] {
            let (_, routes) = admit([oversized(path, annotation), ingress("a", "root", &["/".into()], None)]);
            assert_eq!(routes.find("a.test", request).unwrap().name, expected, "{path} {request}");
        }
    }
}

#[test]
fn regex_size_counts_repetitions() {
    let states = |pattern| (regex_bytes(pattern) - regex_bytes("")) / 128;
    assert_eq!(["/a", "/a{2,30}", "(a{9}){20}"].map(states), [2, 8 + 30, (10 + 9) * 20]);
    assert_eq!(regex_bytes("((a{999}){999}){999}"), 512 << 10);
}
