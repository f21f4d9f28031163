use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt;
use http::HeaderValue;
use k8s_openapi::api::networking::v1::Ingress;
use serde_json::{Value, json};

use super::annotations::{Meaning, NGINX, meaning};
use super::hash::Hash;
use super::users::{Layout, Users};
use super::{Refusal, Request, pattern_prefix};
use crate::{Config, Routes};

/// "open sesame", as `htpasswd` and `openssl passwd` have hashed it.
const HASHES: [&str; 7] = [
    "$apr1$86brKgWW$tR0YvJ7P2VW6pGKibbJvr.",
    "$2y$05$U1Wk837bXQneZDP8qR9mR.7fcA.2MzZ7XWIDaauoIKVYnKY4ddAj2",
    "{SHA}W8r/fyL/UzygmbNAjq2HbA67qac=",
    "$5$DuAVaozjVqX5TzSb$0xoaA/j01dPE46hIcAa9AWPMcQ0ohcGmao6/cCvJUm2",
    "$6$L3SNM5wape9P5QbL$cAqSjgi0g88pFEQO4y59LrS2bmh06e4Kq8c3l3QHDQkvpzQMfEWcLsBGhFlU3DJfNSu0HM6nrFOfeqstIUuFa1",
    "$1$0I/LWVQW$9qYr7evc.9m.c0jL6mWl70",
    "{PLAIN}open sesame",
];

fn ingress(path: &str, annotations: &[(&str, &str)]) -> Arc<Ingress> {
    let key = |key: &str| if key.contains('/') { key.to_owned() } else { format!("{NGINX}{key}") };
    let annotations: Value = annotations.iter().map(|(name, value)| (key(name), json!(value))).collect();
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let rule = json!({"host": "a.test", "http": {"paths": [{"path": path, "pathType": "Prefix", "backend": backend}]}});
    let metadata = json!({"name": "i", "namespace": "shop", "annotations": annotations});
    Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": {"rules": [rule]}})).unwrap())
}

fn find(_: &str, _: &str) -> crate::Found {
    let service = json!({"spec": {"ports": [{"port": 80}]}});
    let slice = json!({"metadata": {}, "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": [{"addresses": ["10.0.0.1"]}]});
    (
        serde_json::from_value(service).ok().map(Arc::new),
        vec![Arc::new(serde_json::from_value(slice).unwrap())],
    )
}

/// An open rule for `/` and a guarded one; what is told about the second. The Secret `users` has `ann`.
fn beside_open(path: &str, annotations: &[(&str, &str)]) -> (Routes, String) {
    let file = format!("\u{feff}# users\r\nann:{}:Ann\r\n", HASHES[0]);
    let data = json!({"auth": STANDARD.encode(file), "bob": STANDARD.encode(format!("{}\n", HASHES[2]))});
    let secret = serde_json::from_value(json!({"data": data})).unwrap();
    let users = |key: &kube_ctrl_informer::Key, layout: Layout| {
        (key.name == "users").then(|| Arc::new(Users::of(&secret, layout)))
    };
    let (routes, problems) = Routes::build(&[ingress("/", &[]), ingress(path, annotations)], &find, &users);
    (routes, problems[1].iter().map(|problem| format!("{}: {}\n", problem.reason, problem.message)).collect())
}

async fn status(routes: &Routes, path: &str, client: &str, credentials: &str) -> u16 {
    let header = HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(credentials))).unwrap();
    let (client, authorization) = (client.parse().unwrap(), (!credentials.is_empty()).then_some(&header));
    for guard in routes.guards("a.test", path) {
        match guard.admit(Request { client, host: "a.test", is_encrypted: false, authorization }).await {
            Ok(()) => {}
            Err(Refusal::PlainHttp) => return 308,
            Err(Refusal::Unauthorized(_)) => return 401,
            Err(Refusal::Forbidden) => return 403,
            Err(Refusal::Closed) => return 503,
        }
    }
    200
}

#[test]
fn hashes_are_those_of_htpasswd() {
    for text in HASHES {
        let hash = Hash::parse(text).unwrap();
        assert!(hash.is_of(b"open sesame") && !hash.is_of(b"open sesam") && !hash.is_of(b""), "{text}");
    }
    assert!(Hash::parse("$apr1$B02UI5cr$0yh/SPtj0Ij6Dw7myJRr00").unwrap().is_of(&[b'x'; 37]));
    for unusable in ["", "open sesame", "rqXexS6ZhobKA", "$2y$31$x", "$6$rounds=999999999$a$b", "{SHA}"] {
        assert!(Hash::parse(unusable).is_none(), "{unusable}");
    }
}

#[tokio::test]
async fn passwords_and_addresses_are_checked() {
    let (basic, secret) = (("auth-type", "basic"), ("auth-secret", "shop/users"));
    let (allow, deny) =
        (("whitelist-source-range", "192.0.2.0/24, 2001:db8::1"), ("denylist-source-range", "192.0.2.7"));
    let (near, far, ann) = ("::ffff:192.0.2.1", "198.51.100.1", "ann:open sesame");
    for (annotations, client, credentials, expected) in [
        (&[basic, secret][..], far, ann, 200),
        (&[basic, secret], far, "", 401),
        (&[basic, secret], far, "ann:open", 401),
        (&[basic, secret], far, "bob:open sesame", 401),
        (&[basic, secret, ("auth-secret-type", "auth-map")], far, "bob:open sesame", 200),
        (&[allow], near, "", 200),
        (&[allow], "2001:db8::1", "", 200),
        (&[allow], far, "", 403),
        (&[allow, deny], "192.0.2.7", "", 403),
        (&[deny], far, "", 200),
        (&[("NGINX.ingress.kubernetes.io/Denylist-Source-Range", far)], far, "", 403),
        (&[allow, basic, secret], near, "", 401),
        (&[allow, basic, secret], far, ann, 403),
        (&[allow, basic, secret, ("satisfy", "any")], near, "", 200),
        (&[allow, basic, secret, ("satisfy", "any")], far, ann, 200),
        (&[allow, basic, secret, ("satisfy", "any")], far, "", 401),
        (&[basic, secret, ("force-ssl-redirect", "true")], far, "", 308),
        (&[("ssl-redirect", "true")], far, "", 200),
    ] {
        let (routes, _) = beside_open("/admin", annotations);
        assert_eq!(
            status(&routes, "/admin", client, credentials).await,
            expected,
            "{annotations:?} {client}"
        );
        assert_eq!(status(&routes, "/other", client, "").await, 200);
    }
}

#[tokio::test]
async fn what_cannot_be_honoured_closes_the_route_and_is_named() {
    for annotations in [
        &[("auth-url", "auth.test")][..],
        &[("auth-url", "http://$cookie_server/")],
        &[("auth-signin", "http://auth.test")],
        &[("proxy-ssl-verify", "on")],
        &[("auth-tls-secret", "shop/ca")],
        &[("configuration-snippet", "deny all;")],
        &[("auth-type", "digest"), ("auth-secret", "users")],
        &[("auth-secret", "missing"), ("auth-type", "basic")],
        &[("auth-secret", "other/users"), ("auth-type", "basic")],
        &[("allowlist-source-range", "192.0.2.0/33")],
        &[("allowlist-source-range", "")],
        &[("traefik.ingress.kubernetes.io/router.middlewares", "shop-auth@kubernetescrd")],
        &[("traefik.ingress.kubernetes.io/router.entrypoints", "internal")],
        &[("ingress.kubernetes.io/auth-type", "basic")],
        &[("haproxy.org/allow-list", "192.0.2.1")],
        &[("haproxy.router.openshift.io/ip_whitelist", "192.0.2.1")],
        &[("konghq.com/plugins", "key-auth")],
        &[("nginx.org/basic-auth-secret", "users")],
        &[("alb.ingress.kubernetes.io/inbound-cidrs", "192.0.2.0/24")],
        &[("ingress.pomerium.io/allowed_users", "ann")],
    ] {
        let (routes, told) = beside_open("/admin", annotations);
        assert_eq!(status(&routes, "/admin/x", "192.0.2.1", "ann:open sesame").await, 503, "{annotations:?}");
        assert!(told.contains("not served") && told.contains(annotations[0].0), "{told}");
    }
}

#[test]
fn other_annotations_keep_nobody_out() {
    for (key, value, expected) in [
        ("nginx.ingress.kubernetes.io/proxy-body-size", "8m", Meaning::Tuning),
        ("nginx.ingress.kubernetes.io/cors-allow-methods", "GET", Meaning::Tuning),
        ("nginx.ingress.kubernetes.io/enable-modsecurity", "false", Meaning::Ignored),
        ("nginx.ingress.kubernetes.io/ssl-redirect", "false", Meaning::Nothing),
        ("traefik.ingress.kubernetes.io/router.entrypoints", "web, websecure", Meaning::Nothing),
        ("traefik.ingress.kubernetes.io/router.entrypoints", "websecure", Meaning::Redirect),
        ("kubernetes.io/ingress.class", "nginx", Meaning::Nothing),
        ("cert-manager.io/cluster-issuer", "a", Meaning::Nothing),
        ("example.com/author", "ann", Meaning::Nothing),
    ] {
        assert_eq!(meaning(key, value), expected, "{key}");
    }
    let (_, told) = beside_open("/admin", &[("limit-rps", "1")]);
    assert!(told.starts_with("IgnoredAnnotation") && told.contains("limit-rps"), "{told}");
    assert!(beside_open("/", &[("auth-url", "x")]).1.contains("RuleConflict"));
}

#[test]
fn no_spelling_of_a_path_gets_past_its_guard() {
    let allow = [("allowlist-source-range", "192.0.2.1")];
    let asked = |routes: &Routes, path| status(routes, path, "198.51.100.1", "").now_or_never();
    for rule in ["/admin", "/admin(/|$)(.*)"] {
        let (routes, _) = beside_open(rule, &allow);
        for path in [
            "/admin/",
            "//admin",
            "/%61dmin",
            "/x/../admin",
            "/x/%2e%2e/admin",
            "/./admin",
            "/x%2f..%2fadmin",
            "/admin;a",
            "/x/..;/admin",
            "/a%2fb/../admin",
        ] {
            assert_eq!(asked(&routes, path), Some(403), "{rule} {path}");
        }
        assert_eq!(asked(&routes, "/.well-known/a%20b"), Some(200));
    }
    let longer = [ingress("/.well-known/acme", &[]), ingress("/(.*)", &allow)];
    let (routes, _) = Routes::build(&longer, &find, &|_, _| None);
    assert_eq!(["/.well-known/acme", "/x"].map(|path| asked(&routes, path)), [Some(200), Some(403)]);
    let prefixes = ["/a.txt", "/a/.*", "/ab?", "/a|/b"].map(pattern_prefix);
    assert_eq!(prefixes, [None, Some("/a/"), Some("/a"), Some("")]);
}

#[test]
fn a_program_that_only_asks_for_backends_does_not_fail_open() {
    let ingresses = [ingress("/", &[]), ingress("/admin", &[("allowlist-source-range", "192.0.2.1")])];
    let routes = Routes::new(&ingresses, &[], &Config { classless: true, ..Config::default() }, &find);
    assert_eq!(["/", "/admin"].map(|path| routes.find("a.test", path).unwrap().endpoints.len()), [1, 0]);
}
