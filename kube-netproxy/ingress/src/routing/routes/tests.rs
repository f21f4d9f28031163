use serde_json::{Value, json};

use super::*;
use crate::annotations::reader::NGINX_PREFIX;
use crate::routing::ownership::MergedIngressNamespaces::All;
use crate::tests::find_service;

const CANARY: (&str, &str) = ("canary", "true");

/// Builds an Ingress that routes `host/path` to the Service `namespace/name`.
fn ingress(service: &str, address: &str, annotations: &[(&str, &str)]) -> Value {
    let (namespace, name) = service.split_once('/').unwrap();
    let (host, path) = address.split_at(address.find('/').unwrap());
    let annotations =
        Value::from_iter(annotations.iter().map(|(key, value)| (format!("{NGINX_PREFIX}{key}"), *value)));

    let backend = json!({"service": {"name": name, "port": {"number": 80}}});
    let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend}]);
    json!({
        "metadata": {"name": name, "namespace": namespace, "annotations": annotations},
        "spec": {"rules": [{"host": host, "http": {"paths": paths}}]},
    })
}

/// Asserts the backend and canary of `a.test/app`, followed by the reasons of all Events.
#[track_caller]
fn check(ingresses: &[&Value], expected: &str) {
    let ingresses =
        Vec::from_iter(ingresses.iter().map(|it| Arc::new(serde_json::from_value((*it).clone()).unwrap())));
    let find = |namespace: &str, name: &str| match name {
        "gone" => ServiceWithSlices::default(),
        _ => find_service(namespace, name),
    };
    let (routes, problems) = Routes::build(&ingresses, &find, &|_, _| None);

    let target = routes.target(All, "a.test", "/app");
    let canary = target.and_then(|target| target.canary.as_ref()).map(|canary| &canary.backend);
    let backends =
        routes.find("a.test", "/app").and(target).map(|target| &target.backend).into_iter().chain(canary);
    let names = backends.map(|backend| backend.name.trim_end_matches(":80"));
    let reasons = problems.iter().flatten().map(|problem| problem.reason);
    assert_eq!(Vec::from_iter(names.chain(reasons)).join(" "), expected);
}

#[test]
fn canary_joins_the_same_rule_of_its_namespace_at_any_age() {
    let main = ingress("shop/old", "a.test/", &[]);
    let canary = ingress("shop/new", "a.test/", &[CANARY]);
    check(&[&main, &canary], "shop/old shop/new");
    check(&[&canary, &main], "shop/old shop/new");
    check(&[&ingress("shop/new", "a.test/", &[("canary", "True")]), &main], "shop/old shop/new");
    check(&[&main, &canary, &ingress("shop/newer", "a.test/", &[CANARY])], "shop/old shop/new RuleConflict");
    check(&[&main, &ingress("shop/gone", "a.test/", &[CANARY])], "shop/old ServiceNotFound");
    check(&[&ingress("shop/new", "a.test/", &[("canary", "false")]), &main], "shop/new");
}

#[test]
fn canary_without_main_rule_serves_and_shadows_nothing() {
    let main = ingress("shop/old", "a.test/", &[]);
    let mut other_type = ingress("shop/new", "a.test/", &[CANARY]);
    other_type["spec"]["rules"][0]["http"]["paths"][0]["pathType"] = "Exact".into();
    let unmatched = [
        other_type,
        ingress("bank/new", "a.test/", &[CANARY]),
        ingress("shop/new", "a.test/app", &[CANARY, ("auth-snippet", "x")]),
        ingress("shop/new", "*.test/", &[CANARY]),
    ];

    for canary in &unmatched {
        check(&[canary], "MainIngressNotFound");
        check(&[canary, &main], "shop/old MainIngressNotFound");
    }
    check(&[&unmatched[1], &ingress("shop/old", "*.test/", &[])], "shop/old MainIngressNotFound");
}

#[test]
fn canary_of_a_default_backend() {
    let [main, canary] =
        [ingress("shop/old", "/", &[]), ingress("shop/new", "/", &[CANARY])].map(|mut it| {
            it["spec"] = json!({"defaultBackend": it["spec"]["rules"][0]["http"]["paths"][0]["backend"]});
            it
        });
    check(&[&canary, &main], "shop/old shop/new");
    check(&[&canary], "MainIngressNotFound");
}

#[test]
fn canary_with_a_restriction_that_the_main_rule_lacks_is_not_served() {
    let allow = ("allowlist-source-range", "192.0.2.1");
    let open = ingress("shop/old", "a.test/", &[]);
    let canary = ingress("shop/new", "a.test/", &[CANARY, allow]);
    let with_snippet = ingress("shop/new", "a.test/", &[CANARY, ("configuration-snippet", "deny all;")]);

    check(&[&ingress("shop/old", "a.test/", &[allow]), &canary], "shop/old shop/new");
    check(&[&open, &canary], "shop/old UnsupportedAnnotation");
    check(&[&open, &with_snippet], "shop/old UnsupportedAnnotation");
}

#[test]
fn host_wide_annotation_closes_other_ingresses_of_its_namespace_and_guests() {
    let snippet = [("server-snippet", "deny all;")];
    let web = ingress("shop/web", "a.test/app", &[]);
    let sharing = |mut ingress: Value| {
        ingress["metadata"]["annotations"]["cluster.local/share-hosts-with"] = "*".into();
        ingress
    };
    // Of two namespaces with the same age, the first in the alphabet owns the host.
    let owner = ingress("bank/office", "a.test/office", &snippet);
    let guest = ingress("team/office", "a.test/office", &snippet);

    for (annotated, other, is_closed) in [
        (ingress("shop/office", "a.test/office", &snippet), web.clone(), true),
        (ingress("shop/office", "a.test/office", &[("auth-tls-secret", "missing")]), web.clone(), true),
        (ingress("shop/office", "a.test/office", &[("ssl-passthrough", "true")]), web.clone(), true),
        (ingress("shop/office", "a.test/office", &[("ssl-passthrough", "false")]), web.clone(), false),
        (ingress("shop/office", "a.test/office", &[("configuration-snippet", "x")]), web.clone(), false),
        (ingress("shop/office", "b.test/office", &snippet), web.clone(), false),
        (ingress("shop/office", "*.test/office", &snippet), web.clone(), false),
        (owner.clone(), web.clone(), false),
        (sharing(owner), web.clone(), true),
        (guest.clone(), web.clone(), false),
        (guest, sharing(web), false),
        (ingress("bank/office", "/office", &snippet), ingress("shop/web", "/app", &[]), false),
    ] {
        let parse = |value: &Value| Arc::new(serde_json::from_value::<Ingress>(value.clone()).unwrap());
        let (routes, problems) =
            Routes::build(&[parse(&annotated), parse(&other)], &find_service, &|_, _| None);

        let is_denied = routes.guards("a.test", "/app").iter().any(|guard| guard.deny_all);
        let is_reported = problems[1].iter().any(|problem| problem.reason == "HostClosed");
        assert_eq!((is_denied, is_reported), (is_closed, is_closed), "{annotated} {other}");
    }
}

#[test]
fn rule_conflict_is_reported_for_another_spelling_of_the_host() {
    let allowlist = [("allowlist-source-range", "192.0.2.0/24")];
    let objects = [ingress("a/first", "a.test/x", &allowlist), ingress("a/second", "A.test/x", &allowlist)];
    let ingresses = objects.map(|object| Arc::new(serde_json::from_value(object).unwrap()));

    let (_, problems) = Routes::build(&ingresses, &find_service, &|_, _| None);
    let conflicts = problems.iter().map(|all| all.iter().filter(|it| it.reason == "RuleConflict").count());
    assert_eq!(Vec::from_iter(conflicts), [0, 1]);
}
