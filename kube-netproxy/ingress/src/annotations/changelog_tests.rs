//! Compares the changelog's list of the objects that an upgrade closes or redirects with what the proxy does.

use std::collections::BTreeSet;
use std::sync::Arc;

use regex::Regex;
use serde_json::{Value, from_value, json};
use test_support::{affected_objects, annotation_words, require_programs};

use super::classify::{AnnotationCategory, classify_annotation, find_service_access_annotation};
use super::reader::NGINX_PREFIX;
use crate::routing::routes::Routes;
use crate::tests::find_service;

/// Matches the `KEY=VALUE` that the last release closed or redirected already.
const RELEASED: &str = "^(haproxy|nginx)[^=]*(auth|jwt|oidc|saml|ldap|api-?key|satisfy|allowed|restrict|\
    (white|allow|black)-?list|blocklist|block-|deny|source-range|cidr|acl|access-control|security-group|mtls|verify-client|proxy-ssl-verify|client-c|\
    clientcert|tls.options|passthrough|snippet|config-(back|front)end|middleware|plugin|policies|filter|predicate|\
    skipper-routes|modsec|owasp|waf|protect|override|methods|headers\\.|entry-?points)|\
    /((force-)?ssl-redirect|redirect-to-https|router.tls|ingress.allow-http|force-https|scheme|canary|use-private-ip)=|\
    /protocols=(https|grpcs)$|^(ingress.pomerium.io|(plugins|configuration).konghq.com)/";

const CLASSIFY: &str = include_str!("classify.rs");

fn object(kind: &str, name: &str, annotations: Value, spec: Value) -> Value {
    let (namespace, name) = name.split_once('/').unwrap();
    json!({"kind": kind, "metadata": {"namespace": namespace, "name": name, "annotations": annotations}, "spec": spec})
}

/// Builds an Ingress that routes `host/path` to the Service of its own name.
fn ingress(name: &str, address: &str, annotations: Value) -> Value {
    let (host, path) = address.split_at(address.find('/').unwrap());
    let backend = json!({"service": {"name": name.split_once('/').unwrap().1, "port": {"number": 80}}});
    let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend}]);
    object("Ingress", name, annotations, json!({"rules": [{"host": host, "http": {"paths": paths}}]}))
}

fn with_tls(mut ingress: Value) -> Value {
    ingress["spec"]["tls"] = json!([{"secretName": "cert"}]);
    ingress
}

fn listed(objects: &[Value]) -> BTreeSet<String> {
    affected_objects(&json!({"items": objects}).to_string())
}

/// Returns every word of `classify.rs` as the name of an annotation, and as its prefix.
fn keys(prefixes: &[&str], name: &str) -> Vec<String> {
    let mut keys = Vec::new();
    for word in annotation_words(CLASSIFY) {
        keys.push(format!("{word}/{name}"));
        keys.extend(prefixes.iter().map(|prefix| format!("{prefix}{word}")));
    }
    keys
}

/// Returns the words of `classify.rs` that matter as a value, and some values with a syntax.
fn values() -> Vec<&'static str> {
    let words = annotation_words(CLASSIFY);
    let keys = Vec::from_iter(words.iter().map(|word| format!("haproxy.org/{word}")));
    let neutral = Vec::from_iter(keys.iter().map(|key| classify_annotation(key, "a")));
    let matters =
        |value: &&str| keys.iter().zip(&neutral).any(|(key, it)| classify_annotation(key, value) != *it);

    let mut values = Vec::from_iter(words.into_iter().filter(matters));
    values.extend([
        "a",
        " True\n",
        "https, grpcs",
        "https,http",
        r#"[{"HTTPS": 443}]"#,
        r#"[{"HTTP": 80}, {"HTTPS": 443}]"#,
    ]);
    values
}

#[test]
fn changelog_lists_each_annotation_that_newly_closes_or_redirects() {
    if !require_programs(&["jq"]) {
        return;
    }
    let keys = keys(&["haproxy.org/", NGINX_PREFIX, "example.com/"], "responder");
    let released = Regex::new(RELEASED).unwrap();

    for value in values() {
        let annotations = Value::from_iter(keys.iter().map(|key| (key, value)));
        let lines = listed(&[with_tls(ingress("shop/web", "a.test/", annotations))]);

        for key in &keys {
            let effect = match classify_annotation(key, value) {
                AnnotationCategory::UnsupportedAccess => Some("closed"),
                AnnotationCategory::Redirect | AnnotationCategory::RedirectWithTls => Some("redirected"),
                _ => None,
            };
            let is_listed = |effect: &&str| lines.contains(&format!("Ingress shop/web: {effect} by {key}"));
            let listed = ["closed", "redirected"].into_iter().find(is_listed);

            let is_old = listed.is_none() && released.is_match(&format!("{key}={value}"));
            assert!(listed == effect || is_old, "{key}={value} is {effect:?}, and listed as {listed:?}");
        }
    }
}

#[test]
fn changelog_lists_each_service_annotation_that_closes() {
    if !require_programs(&["jq"]) {
        return;
    }
    let keys = keys(&["konghq.com/"], "plugins");
    let spec = json!({"rules": [{"backendRefs": [{"name": "web", "namespace": "shop"}]}]});
    let route = object("HTTPRoute", "team/web", Value::Null, spec);

    for value in ["a", "", "False", "off", "none"] {
        let mut expected = BTreeSet::new();
        for key in &keys {
            if find_service_access_annotation(&from_value(json!({"annotations": {key: value}})).unwrap())
                .is_some()
            {
                expected.insert(format!("Ingress shop/web: closed by {key} of Service shop/web"));
                expected.insert(format!("HTTPRoute team/web: closed by {key} of Service shop/web"));
            }
        }

        let annotations = Value::from_iter(keys.iter().map(|key| (key, value)));
        let service = object("Service", "shop/web", annotations, json!({}));
        assert_eq!(listed(&[service, ingress("shop/web", "a.test/", Value::Null), route.clone()]), expected);
    }
}

#[test]
fn changelog_lists_each_annotation_that_covers_a_host() {
    if !require_programs(&["jq"]) {
        return;
    }
    let mut objects = Vec::new();
    let mut expected = BTreeSet::new();

    for word in annotation_words(include_str!("access/host.rs")).into_iter().chain(["configuration-snippet"])
    {
        for prefix in [NGINX_PREFIX, "nginx.org/", "example.com/"] {
            let key = format!("{prefix}{word}");
            let number = objects.len();
            let host = format!("{number}.test");
            let office =
                ingress(&format!("shop/office{number}"), &format!("{host}/office"), json!({&key: "true"}));
            let web = ingress(&format!("shop/web{number}"), &format!("{host}/"), Value::Null);

            let parsed = [&office, &web].map(|it| Arc::new(from_value(it.clone()).unwrap()));
            if !Routes::build(&parsed, &find_service, &|_, _| None).0.guards(&host, "/").is_empty() {
                expected.insert(format!("Ingress shop/web{number}: covered by {key} of shop/office{number}"));
            }
            objects.extend([office, web]);
        }
    }

    assert!(!expected.is_empty());
    assert_eq!(listed(&objects), expected);
}

#[test]
fn changelog_lists_guests_routes_and_passwords() {
    if !require_programs(&["jq"]) {
        return;
    }
    let owner = json!({"nginx.org/server-snippets": "deny all;", "cluster.local/share-hosts-with": "guest"});
    let password = json!({format!("{NGINX_PREFIX}auth-type"): "basic"});
    let route = |name, host, parent| {
        object(
            "HTTPRoute",
            name,
            Value::Null,
            json!({"hostnames": [host], "parentRefs": [{"namespace": parent}]}),
        )
    };
    let listeners = json!({"listeners": [{"protocol": "HTTPS", "hostname": "*.gateway.test"}]});

    let lines = listed(&[
        with_tls(ingress("shop/office", "a.test/office", owner)),
        ingress("guest/login", "a.test/login", password.clone()),
        ingress("stranger/web", "a.test/web", Value::Null),
        ingress("shop/login", "a.gateway.test/", password.clone()),
        ingress("shop/plain", "b.test/", password),
        object("Gateway", "shop/main", json!({"higress.io/exact-match-query-key": "a"}), listeners),
        route("shop/wildcard", "*.test", "infra"),
        route("shop/elsewhere", "b.test", "shop"),
        route("team/attached", "a.test", "shop"),
        route("team/foreign", "a.test", "infra"),
    ]);
    assert_eq!(
        Vec::from_iter(lines),
        [
            "Gateway shop/main: closed by higress.io/exact-match-query-key",
            "HTTPRoute shop/wildcard: covered by nginx.org/server-snippets of shop/office",
            "HTTPRoute team/attached: covered by nginx.org/server-snippets of shop/office",
            "Ingress guest/login: covered by nginx.org/server-snippets of shop/office",
            "Ingress guest/login: redirected before its login",
            "Ingress shop/login: redirected before its login",
        ]
    );
}
