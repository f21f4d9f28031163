use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt;
use http::HeaderValue;
use k8s_openapi::api::networking::v1::Ingress;
use serde_json::{Value, json};

use super::hash::PasswordHash;
use super::users::{AuthSecretFormat, BasicAuthUsers};
use super::{AccessDenied, AccessRequest, ServedHost};
use crate::annotations::classify::{AnnotationCategory, classify_annotation};
use crate::annotations::pattern::regex_literal_prefix;
use crate::annotations::reader::NGINX_PREFIX;
use crate::config::Config;
use crate::routing::routes::Routes;

/// Hashes of "open sesame" from `htpasswd` and `openssl passwd`.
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
    let key = |key: &str| if key.contains('/') { key.to_owned() } else { format!("{NGINX_PREFIX}{key}") };
    let annotations: Value = annotations.iter().map(|(name, value)| (key(name), json!(value))).collect();
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let rule = json!({"host": "a.test", "http": {"paths": [{"path": path, "pathType": "Prefix", "backend": backend}]}});
    let metadata = json!({"name": "i", "namespace": "shop", "annotations": annotations});
    Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": {"rules": [rule]}})).unwrap())
}

fn find_service(_: &str, _: &str) -> crate::resources::service::ServiceWithSlices {
    let service = json!({"spec": {"ports": [{"port": 80}]}});
    let slice = json!({"metadata": {}, "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": [{"addresses": ["10.0.0.1"]}]});
    crate::resources::service::ServiceWithSlices {
        service: serde_json::from_value(service).ok().map(Arc::new),
        slices: vec![Arc::new(serde_json::from_value(slice).unwrap())],
    }
}

/// Builds routes from an unrestricted Ingress for `/` and an annotated Ingress for `path`, and also returns
/// the warnings about the annotated Ingress. The Secret `users` contains the user `ann`.
fn build_with_open_root(path: &str, annotations: &[(&str, &str)]) -> (Routes, String) {
    let file = format!("\u{feff}# users\r\nann:{}:Ann\r\n", HASHES[0]);
    let data = json!({"auth": STANDARD.encode(file), "bob": STANDARD.encode(format!("{}\n", HASHES[2]))});
    let secret = serde_json::from_value(json!({"data": data})).unwrap();
    let users = |key: &kube_ctrl_informer::Key, layout: AuthSecretFormat| {
        (key.name == "users").then(|| Arc::new(BasicAuthUsers::from_secret(&secret, layout)))
    };
    let (routes, problems) =
        Routes::build(&[ingress("/", &[]), ingress(path, annotations)], &find_service, &users);
    (routes, problems[1].iter().map(|problem| format!("{}: {}\n", problem.reason, problem.message)).collect())
}

async fn access_status(routes: &Routes, path: &str, client: &str, credentials: &str) -> u16 {
    let header = HeaderValue::from_str(&format!("Basic {}", STANDARD.encode(credentials))).unwrap();
    let client = client.parse().unwrap();
    let authorization = (!credentials.is_empty()).then_some(&header);
    let host = ServedHost { name: "a.test", has_tls: routes.has_tls("a.test") };
    for guard in routes.guards("a.test", path) {
        match guard.admit(AccessRequest { client, host, is_encrypted: false, authorization }).await {
            Ok(()) => {}
            Err(AccessDenied::HttpsRequired) => return 308,
            Err(AccessDenied::Unauthorized(_)) => return 401,
            Err(AccessDenied::Forbidden) => return 403,
            Err(AccessDenied::Misconfigured) => return 503,
        }
    }
    200
}

#[test]
fn password_hashes_verify_htpasswd_formats() {
    for text in HASHES {
        let hash = PasswordHash::parse(text).unwrap();
        assert!(hash.verify(b"open sesame") && !hash.verify(b"open sesam") && !hash.verify(b""), "{text}");
    }
    assert!(PasswordHash::parse("$apr1$B02UI5cr$0yh/SPtj0Ij6Dw7myJRr00").unwrap().verify(&[b'x'; 37]));
    for unusable in ["", "open sesame", "rqXexS6ZhobKA", "$2y$31$x", "$6$rounds=999999999$a$b", "{SHA}"] {
        assert!(PasswordHash::parse(unusable).is_err(), "{unusable}");
    }
}

fn users_in_file(file: &[u8]) -> BasicAuthUsers {
    let secret = serde_json::from_value(json!({"data": {"auth": STANDARD.encode(file)}})).unwrap();
    BasicAuthUsers::from_secret(&secret, AuthSecretFormat::File)
}

#[tokio::test]
async fn htpasswd_files_joined_with_byte_order_marks_load_whole_or_not_at_all() {
    let joined = "\u{feff}ann:{PLAIN}a\r\n\u{feff}bob:{PLAIN}b\r\n";
    let utf16: Vec<u8> = joined.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let bob = HeaderValue::from_str(&format!("Basic {}", STANDARD.encode("bob:b"))).unwrap();

    assert!(users_in_file(joined.as_bytes()).authenticate(Some(&bob)).await);
    assert!(users_in_file(&utf16).authenticate(Some(&bob)).await);

    let mixed = users_in_file(&[joined.as_bytes(), &utf16].concat());
    assert!(mixed.is_empty());
    assert!(mixed.decode_error.unwrap().to_string().starts_with("line 3: "));
}

#[tokio::test]
async fn basic_auth_and_source_ranges_are_enforced() {
    let basic = ("auth-type", "basic");
    let secret = ("auth-secret", "shop/users");
    let allow = ("whitelist-source-range", "192.0.2.0/24, 2001:db8::1");
    let deny = ("denylist-source-range", "192.0.2.7");
    let allowed_ip = "::ffff:192.0.2.1";
    let other_ip = "198.51.100.1";
    let ann = "ann:open sesame";
    for (annotations, client, credentials, expected) in [
        (&[basic, secret][..], other_ip, ann, 200),
        (&[basic, secret], other_ip, "", 401),
        (&[basic, secret], other_ip, "ann:open", 401),
        (&[basic, secret], other_ip, "bob:open sesame", 401),
        (&[basic, secret, ("auth-secret-type", "auth-map")], other_ip, "bob:open sesame", 200),
        (&[allow], allowed_ip, "", 200),
        (&[allow], "2001:db8::1", "", 200),
        (&[allow], other_ip, "", 403),
        (&[allow, deny], "192.0.2.7", "", 403),
        (&[deny], other_ip, "", 200),
        (&[("NGINX.ingress.kubernetes.io/Denylist-Source-Range", other_ip)], other_ip, "", 403),
        (&[allow, basic, secret], allowed_ip, "", 401),
        (&[allow, basic, secret], other_ip, ann, 403),
        (&[allow, basic, secret, ("satisfy", "any")], allowed_ip, "", 200),
        (&[allow, basic, secret, ("satisfy", "any")], other_ip, ann, 200),
        (&[allow, basic, secret, ("satisfy", "any")], other_ip, "", 401),
        (&[basic, secret, ("force-ssl-redirect", "true")], other_ip, "", 308),
        (&[("ssl-redirect", "true")], other_ip, "", 200),
        (&[("k8s.apisix.apache.org/http-to-https", "true")], other_ip, "", 308),
        (&[("konghq.com/protocols", "https, grpcs")], other_ip, "", 308),
        (&[("konghq.com/protocols", "http,https")], other_ip, "", 200),
        (&[("alb.ingress.kubernetes.io/listen-ports", r#"[{"HTTPS": 443}]"#)], other_ip, "", 308),
        (
            &[("alb.ingress.kubernetes.io/listen-ports", r#"[{"HTTP": 80}, {"HTTPS": 443}]"#)],
            other_ip,
            "",
            200,
        ),
    ] {
        let (routes, _) = build_with_open_root("/admin", annotations);
        assert_eq!(
            access_status(&routes, "/admin", client, credentials).await,
            expected,
            "{annotations:?} {client}"
        );
        assert_eq!(access_status(&routes, "/other", client, "").await, 200);
    }
}

#[tokio::test]
async fn basic_auth_redirects_to_https_if_the_host_has_tls() {
    let with_tls = |ingress: Arc<Ingress>, namespace: &str, host: &str| {
        let mut ingress = Arc::unwrap_or_clone(ingress);
        ingress.metadata.namespace = Some(namespace.to_owned());
        ingress.spec.as_mut().unwrap().tls = serde_json::from_value(json!([{"hosts": [host]}])).unwrap();
        Arc::new(ingress)
    };
    let secret = serde_json::from_value(json!({"data": {"auth": STANDARD.encode("ann:{PLAIN}a")}})).unwrap();
    let users = |_: &kube_ctrl_informer::Key, layout: AuthSecretFormat| {
        Some(Arc::new(BasicAuthUsers::from_secret(&secret, layout)))
    };
    let basic = [("auth-type", "basic"), ("auth-secret", "users")];
    let protected = || ingress("/admin", &basic);
    // Of two namespaces with the same age, the first in the alphabet owns the host.
    let sharing = || ingress("/open", &[("cluster.local/share-hosts-with", "*")]);
    let over_http = ingress("/admin", &[basic[0], basic[1], ("ssl-redirect", "false")]);

    for (ingresses, expected) in [
        (vec![with_tls(protected(), "shop", "a.test")], 308),
        (vec![protected(), with_tls(ingress("/", &[]), "shop", "a.test")], 308),
        (vec![protected(), with_tls(ingress("/", &[]), "shop", "*.test")], 308),
        (vec![protected(), with_tls(ingress("/", &[]), "shop", "b.test")], 401),
        (vec![protected(), with_tls(ingress("/", &[]), "team", "a.test")], 401),
        (vec![protected(), with_tls(sharing(), "bank", "a.test")], 308),
        (vec![protected(), with_tls(ingress("/open", &[]), "bank", "a.test")], 308),
        (vec![protected(), sharing(), with_tls(ingress("/", &[]), "team", "a.test")], 308),
        (vec![with_tls(over_http, "shop", "a.test")], 401),
        (vec![with_tls(ingress("/admin", &[]), "shop", "a.test")], 200),
    ] {
        let (routes, _) = Routes::build(&ingresses, &find_service, &users);
        assert_eq!(access_status(&routes, "/admin", "192.0.2.1", "").await, expected);
    }
}

#[tokio::test]
async fn basic_auth_is_off_only_if_type_and_secret_are_both_empty() {
    for (auth_type, secret, expected) in [("", "", 200), ("basic", "", 503), ("", "users", 503)] {
        let (routes, reported) =
            build_with_open_root("/admin", &[("auth-type", auth_type), ("auth-secret", secret)]);
        let status = access_status(&routes, "/admin", "192.0.2.1", "").await;
        assert_eq!(status, expected, "{auth_type:?} {secret:?}");
        assert_eq!(reported.contains("not served"), expected == 503, "{reported}");
    }
}

#[tokio::test]
async fn unsupported_access_annotation_fails_closed_and_is_reported() {
    for annotations in [
        &[("auth-url", "auth.test")][..],
        &[("auth-url", "http://$cookie_server/")],
        &[("auth-signin", "http://auth.test")],
        &[("proxy-ssl-verify", "on")],
        &[("auth-tls-secret", "shop/ca")],
        &[("auth-tls-secret", "other/ca")],
        &[("auth-tls-verify-client", "on"), ("auth-tls-secret", "")],
        &[("auth-tls-match-cn", "CN=ann")],
        &[("auth-tls-ocsp", "on")],
        &[("configuration-snippet", "deny all;")],
        &[("auth-type", "digest"), ("auth-secret", "users")],
        &[("auth-secret", "missing"), ("auth-type", "basic")],
        &[("auth-secret", "other/users"), ("auth-type", "basic")],
        &[("allowlist-source-range", "192.0.2.0/33")],
        &[("allowlist-source-range", "")],
        &[("traefik.ingress.kubernetes.io/router.middlewares", "shop-auth@kubernetescrd")],
        &[("traefik.ingress.kubernetes.io/router.entrypoints", "internal")],
        &[("ingress.kubernetes.io/auth-type", "basic")],
        &[("higress.io/canary", "true")],
        &[("haproxy.org/allow-list", "192.0.2.1")],
        &[("haproxy.router.openshift.io/ip_whitelist", "192.0.2.1")],
        &[("konghq.com/plugins", "key-auth")],
        &[("nginx.org/basic-auth-secret", "users")],
        &[("alb.ingress.kubernetes.io/inbound-cidrs", "192.0.2.0/24")],
        &[("ingress.pomerium.io/allowed_users", "ann")],
        &[("alb.ingress.kubernetes.io/conditions.web", r#"[{"field": "source-ip"}]"#)],
        &[("alb.ingress.kubernetes.io/address-type", "intranet")],
        &[("appgw.ingress.kubernetes.io/appgw-ssl-profile", "clients")],
        &[("octavia.ingress.kubernetes.io/internal", "true")],
        &[("k8s.apisix.apache.org/enable-csrf", "true")],
        &[("k8s.ngrok.com/traffic-policy", "login")],
        &[("ngrok.com/bindings", "internal")],
        &[("higress.io/exact-match-query-key", "a")],
        &[("kubernetes.io/elb.acl-status", "on")],
    ] {
        let (routes, reported) = build_with_open_root("/admin", annotations);
        assert_eq!(
            access_status(&routes, "/admin/x", "192.0.2.1", "ann:open sesame").await,
            503,
            "{annotations:?}"
        );
        assert!(reported.contains("not served") && reported.contains(annotations[0].0), "{reported}");
    }
}

#[test]
fn access_annotation_of_a_service_fails_closed_and_is_reported() {
    for (key, is_closed) in
        [("konghq.com/plugins", true), ("cloud.google.com/backend-config", true), ("konghq.com/path", false)]
    {
        let find = |namespace: &str, name: &str| {
            let mut found = find_service(namespace, name);
            let metadata = &mut Arc::make_mut(found.service.as_mut().unwrap()).metadata;
            metadata.annotations = Some([(key.to_owned(), "a".to_owned())].into());
            found
        };
        let (routes, problems) = Routes::build(&[ingress("/", &[])], &find, &|_, _| None);

        assert_eq!(routes.find("a.test", "/").unwrap().endpoints.is_empty(), is_closed, "{key}");
        assert_eq!(problems[0].iter().any(|problem| problem.message.contains(key)), is_closed, "{key}");
    }
}

#[test]
fn non_access_annotations_do_not_restrict_access() {
    for (key, value, expected) in [
        ("nginx.ingress.kubernetes.io/proxy-body-size", "8m", AnnotationCategory::ProxyOption),
        ("nginx.ingress.kubernetes.io/cors-allow-methods", "GET", AnnotationCategory::ProxyOption),
        ("nginx.ingress.kubernetes.io/enable-modsecurity", "false", AnnotationCategory::Ignored),
        ("nginx.ingress.kubernetes.io/ssl-redirect", "false", AnnotationCategory::Irrelevant),
        (
            "traefik.ingress.kubernetes.io/router.entrypoints",
            "web, websecure",
            AnnotationCategory::Irrelevant,
        ),
        ("traefik.ingress.kubernetes.io/router.entrypoints", "websecure", AnnotationCategory::Redirect),
        ("nginx.ingress.kubernetes.io/limit-whitelist", "192.0.2.1", AnnotationCategory::ProxyOption),
        ("nginx.ingress.kubernetes.io/proxy-request-buffering", "off", AnnotationCategory::Irrelevant),
        ("nginx.ingress.kubernetes.io/proxy-request-buffering", "on", AnnotationCategory::Ignored),
        ("nginx.ingress.kubernetes.io/proxy-buffer-size", "128k", AnnotationCategory::Irrelevant),
        ("ingress.example.com/internal-name", "web", AnnotationCategory::Ignored),
        ("k8s.apisix.apache.org/csrf-key", "a", AnnotationCategory::Ignored),
        ("kubernetes.io/elb.acl-status", "off", AnnotationCategory::Irrelevant),
        ("kubernetes.io/ingress.class", "nginx", AnnotationCategory::Irrelevant),
        ("cert-manager.io/cluster-issuer", "a", AnnotationCategory::Irrelevant),
        ("example.com/author", "ann", AnnotationCategory::Irrelevant),
    ] {
        assert_eq!(classify_annotation(key, value), expected, "{key}");
    }
    let (_, reported) = build_with_open_root("/admin", &[("load-balance", "ewma")]);
    assert!(reported.starts_with("IgnoredAnnotation") && reported.contains("load-balance"), "{reported}");
    assert!(build_with_open_root("/", &[("auth-url", "x")]).1.contains("RuleConflict"));
}

#[test]
fn path_normalization_cannot_bypass_access_rules() {
    let allow = [("allowlist-source-range", "192.0.2.1")];
    let status_of = |routes: &Routes, path| access_status(routes, path, "198.51.100.1", "").now_or_never();
    for rule in ["/admin", "/admin(/|$)(.*)"] {
        let (routes, _) = build_with_open_root(rule, &allow);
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
            assert_eq!(status_of(&routes, path), Some(403), "{rule} {path}");
        }
        assert_eq!(status_of(&routes, "/.well-known/a%20b"), Some(200));
    }
    let longer = [ingress("/.well-known/acme", &[]), ingress("/(.*)", &allow)];
    let (routes, _) = Routes::build(&longer, &find_service, &|_, _| None);
    assert_eq!(["/.well-known/acme", "/x"].map(|path| status_of(&routes, path)), [Some(200), Some(403)]);
    let prefixes = ["/a.txt", "/a/.*", "/ab?", "/a|/b"].map(regex_literal_prefix);
    assert_eq!(prefixes, [None, Some("/a/"), Some("/a"), Some("")]);
}

#[test]
fn route_lookup_returns_no_endpoints_for_access_restricted_path() {
    let ingresses = [ingress("/", &[]), ingress("/admin", &[("allowlist-source-range", "192.0.2.1")])];
    let routes = crate::tests::routes_with(
        &ingresses,
        &[],
        &Config { classless: true, ..Config::default() },
        find_service,
    );
    assert_eq!(["/", "/admin"].map(|path| routes.find("a.test", path).unwrap().endpoints.len()), [1, 0]);
}
