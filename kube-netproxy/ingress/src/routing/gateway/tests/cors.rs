use http::{HeaderMap, Request};
use serde_json::{Value, json};

use super::from_json;
use crate::routing::gateway::cors::CorsFilter;

/// Returns the CORS headers of the response, without their common prefix. The backend allows every origin.
fn response_headers(spec: &Value, method: &str, origin: &str) -> Vec<String> {
    let request = Request::builder().method(method).header("origin", origin);
    let request = request
        .header("access-control-request-method", "PUT")
        .header("access-control-request-headers", "x-a");
    let mut response = HeaderMap::new();
    response.insert("access-control-allow-origin", "*".parse().unwrap());
    CorsFilter::from_spec(&from_json(spec))
        .unwrap()
        .evaluate(&request.body(()).unwrap())
        .apply(&mut response);
    assert_eq!(response["vary"], "Origin");
    let lines = response.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap()));
    let mut lines: Vec<_> =
        lines.filter_map(|line| line.strip_prefix("access-control-").map(str::to_owned)).collect();
    lines.sort();
    lines
}

#[test]
fn cors_origin_matches_by_scheme_host_and_port() {
    for (allowed, origin, expected) in [
        ("https://A.test:443", "https://a.test", true),
        ("https://a.test", "http://a.test", false),
        ("https://a.test", "https://a.test:8443", false),
        ("https://*.a.test", "https://x.y.a.test", true),
        ("https://*.a.test", "https://a.test", false),
        ("https://*.a.test", "https://xa.test", false),
        ("https://*.a.test", "https://b.test/.a.test", false),
        ("http://*:81", "http://[::1]:81", true),
        ("https://*", "null", false),
        ("*", "null", true),
    ] {
        let headers = response_headers(&json!({"allowOrigins": [allowed]}), "GET", origin);
        assert_eq!(
            headers,
            Vec::from_iter(expected.then(|| format!("allow-origin: {origin}"))),
            "{allowed} {origin}"
        );
    }
}

#[test]
fn cors_wildcards_are_expanded_for_credentials() {
    let spec = json!({"allowOrigins": ["*"], "allowMethods": ["*"], "allowHeaders": ["*"], "exposeHeaders": ["*"], "allowCredentials": true});
    let expected = [
        "allow-credentials: true",
        "allow-headers: x-a",
        "allow-methods: PUT",
        "allow-origin: http://a.test",
        "expose-headers: vary",
        "max-age: 5",
    ];
    assert_eq!(response_headers(&spec, "OPTIONS", "http://a.test"), expected);
}
