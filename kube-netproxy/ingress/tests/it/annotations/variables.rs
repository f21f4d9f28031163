//! Tests of nginx variables, forwarding headers and ACME challenges.

use super::*;

#[tokio::test]
async fn annotations_expand_nginx_variables() {
    let annotations = [
        ("upstream-vhost", "$service_name.$namespace.svc:$service_port"),
        ("x-forwarded-prefix", "/$1"),
        ("rewrite-target", "/$ingress_name/$2?by=$arg_user$cookie_id$http_x_team?"),
    ];
    let request = "GET /app/a?user=ann\ncookie: x=1; id=7\nx-team: red";
    let expected = [" /i/a?by=ann7red ", r#""host": "web.shop.svc:80""#, r#""x-forwarded-prefix": "/app""#];
    assert_responses("/(app)/(.*)", &annotations, &[(request, &expected)]).await;
}

#[tokio::test]
async fn security_variables_inject_no_header_and_choose_no_auth_server() {
    let redirect = [("permanent-redirect", "https://b.test$uri")];
    assert_responses("/", &redirect, &[("GET /%0d%0aevil:%201?a", &["b.test/%0d%0aevil:%201\r", "!\nevil"])])
        .await;
    assert_responses("/", &[("x-forwarded-prefix", "/a\r\nevil: 1")], &[("GET /", &[" 200 ", "!evil"])])
        .await;
    assert_responses("/", &[("upstream-vhost", "$http_x")], &[("GET /\nx: a b", &[" 400 "])]).await;
    for url in
        ["http://web.shop.svc$http_x/", "http://web.shop.svc:$arg_port/", "http://$cookie_x@web.shop.svc/"]
    {
        assert_responses("/", &[("auth-url", url)], &[("GET /\nx-status: 200", &[" 503 "])]).await;
    }
}

#[tokio::test]
async fn forwarding_headers_replace_those_of_client() {
    let forged = [
        "x-forwarded-port",
        "x-forwarded-scheme",
        "x-scheme",
        "x_real_ip",
        "proxy",
        "x-original-forwarded-for",
    ];
    let forged = forged.map(|name| format!("\n{name}: forged")).concat();
    let request = format!("GET /\nx-forwarded-for: 192.0.2.9{forged}");
    let expected =
        [r#""x-scheme": "http""#, r#""x-original-forwarded-for": "192.0.2.9""#, "x-request-id", "!forged"];
    let kept = ("GET /\nx-request-id: mine", &[r#""x-request-id": "mine""#][..]);
    assert_responses("/", &[], &[(&request, &expected), kept]).await;
}

#[tokio::test]
async fn upstream_hash_by_keeps_key_on_one_endpoint() {
    let endpoints = [start_echo_server(false).await, start_echo_server(false).await];
    let proxy = start_proxy("/", &[("upstream-hash-by", "$arg_user")], &endpoints).await;
    let port = async |user: u8| {
        exchange(proxy, &format!("GET /?user={user}")).await.rsplit(' ').next().map(str::to_owned)
    };
    let mut used = std::collections::BTreeSet::new();
    for user in 0..40 {
        assert_eq!(port(user).await, port(user).await);
        used.insert(port(user).await);
    }
    assert_eq!(used.len(), 2);
}

#[tokio::test]
async fn acme_challenge_rule_skips_redirect_and_authentication_only() {
    let path = "/.well-known/acme-challenge";
    let token = "GET /.well-known/acme-challenge/a-B_1\nx-status: 401";
    let redirect = ("force-ssl-redirect", "true");
    let auth = ("auth-url", "http://web.shop.svc/auth");
    let escape = "GET /.well-known/acme-challenge/../../admin\nx-status: 401";
    assert_responses(path, &[redirect, auth], &[(token, &[" 200 "]), (escape, &[" 308 "])]).await;
    assert_responses(path, &[redirect, ("allowlist-source-range", "192.0.2.1")], &[(token, &[" 403 "])])
        .await;
    assert_responses("/", &[auth], &[(token, &[" 401 "])]).await;
}

#[tokio::test]
async fn security_acme_exemption_reaches_nothing_but_token() {
    let auth = ("auth-url", "http://web.shop.svc/auth");
    for (request, annotations) in [
        ("GET /.well-known/acme-challenge/admin", &[auth, ("rewrite-target", "/$1")][..]),
        ("GET /.well-known/acme-challenge/a?route=/admin", &[auth, ("use-regex", "true")]),
        ("DELETE /.well-known/acme-challenge/a", &[auth, ("use-regex", "true")]),
    ] {
        let request = format!("{request}\nx-status: 401");
        assert_responses("/.well-known/acme-challenge/(.*)", annotations, &[(&request, &[" 401 "])]).await;
    }
}

#[tokio::test]
async fn security_annotation_with_too_many_variables_is_ignored() {
    for (count, expected) in [(32, "x-forwarded-prefix"), (33, "!x-forwarded-prefix")] {
        let prefix = "$uri".repeat(count);
        assert_responses("/", &[("x-forwarded-prefix", &prefix)], &[("GET /", &[" 200 ", expected])]).await;
    }
}
