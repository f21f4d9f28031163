//! Tests of the `auth-tls-*` annotations.

mod pki;

use k8s_openapi::ByteString;
use rustls::version::{TLS12, TLS13};

use super::fixture::{IngressesFixture, assert_contains, ingress, metadata};
use super::*;
use pki::{Credential, TlsClient};

const SECRET: (&str, &str) = ("auth-tls-secret", "shop/ca");

fn ca_secret(name: &str, certificates: &str, crl: &str) -> Value {
    let data = json!({"ca.crt": ByteString(certificates.into()), "ca.crl": ByteString(crl.into())});
    json!({"metadata": metadata(name), "data": data})
}

fn on_host(host: &str, mut ingress: Value) -> Value {
    ingress["spec"]["rules"][0]["host"] = json!(host);
    ingress
}

async fn start_ingresses(ingresses: &[Value], secrets: &[Value]) -> IngressesFixture {
    let endpoint = start_echo_server(false).await;
    let ingresses = Vec::from_iter(ingresses.iter().map(|ingress| (ingress.clone(), endpoint)));
    IngressesFixture::start_with_secrets(&ingresses, secrets.to_vec()).await
}

/// Starts a proxy whose only Ingress trusts `ca`.
async fn start_protected(ca: &Credential, annotations: &[(&str, &str)]) -> IngressesFixture {
    let protected = ingress("web", "/", &[&[SECRET], annotations].concat());
    start_ingresses(&[protected], &[ca_secret("ca", &ca.pem(), "")]).await
}

async fn get(proxy: &IngressesFixture, chain: &[&Credential], path: &str) -> String {
    TlsClient::new(chain).exchange(proxy, "a.test", &format!("GET {path}")).await
}

#[tokio::test]
async fn client_certificate_is_verified_as_the_mode_says() {
    let ca = Credential::root("ca");
    let valid = ca.client("ann");
    let foreign = Credential::root("other").client("ann");
    let same_issuer_name = Credential::root("ca").client("ann");
    let expired = Credential::new("ann", Some(&ca), |it| it.not_after = rcgen::date_time_ymd(2001, 1, 1));
    let for_servers = Credential::new("ann", Some(&ca), |it| {
        it.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
    });
    let chains = [&[&valid][..], &[], &[&foreign], &[&same_issuer_name], &[&expired], &[&for_servers]];

    let refused = "HTTP/1.1 400 ";
    for (mode, expected) in [
        ("", ["SUCCESS", refused, refused, refused, refused, refused]),
        ("optional", ["SUCCESS", "NONE", refused, refused, refused, refused]),
        ("optional_no_ca", ["SUCCESS", "NONE", "FAILED:", refused, refused, refused]),
        ("off", ["NONE"; 6]),
        ("maybe", ["HTTP/1.1 503 "; 6]),
    ] {
        let proxy = start_protected(&ca, &[("auth-tls-verify-client", mode)]).await;
        for (chain, expected) in chains.iter().zip(expected) {
            assert_contains(&get(&proxy, chain, "/").await, &[expected]);
        }
    }
}

#[tokio::test]
async fn client_certificate_needs_its_key_in_every_handshake() {
    let ca = Credential::root("ca");
    let ann = ca.client("ann");
    let proxy = start_protected(&ca, &[]).await;
    for version in [&TLS12, &TLS13] {
        let wrong_key = TlsClient::with_key(&[&ann], Some(&ca.client("bob")), version);
        assert_eq!(wrong_key.exchange(&proxy, "a.test", "GET /").await, "");

        let client = TlsClient::with_key(&[&ann], Some(&ann), version);
        for _ in 0..2 {
            assert_contains(&client.exchange(&proxy, "a.test", "GET /").await, &[" 200 "]);
        }
        assert_eq!(client.take_requests(), [1, 1], "no session is resumed");
    }
}

#[tokio::test]
async fn client_certificate_chain_obeys_depth_and_revocation_lists() {
    let root = Credential::root("root");
    let first = root.intermediate("first");
    let second = first.intermediate("second");
    let [ann, bob, eve] = [root.client("ann"), first.client("bob"), second.client("eve")];
    let only_root = root.pem();
    let bundle = first.pem() + &root.pem();
    let none = String::new;

    for (certificates, crl, depth, chain, expected) in [
        (&only_root, none(), "", &[&bob, &root, &first][..], " 200 "),
        (&only_root, none(), "", &[&bob], " 400 "),
        (&only_root, none(), "", &[&eve, &second, &first], " 400 "),
        (&only_root, none(), "2", &[&eve, &second, &first], " 200 "),
        (&only_root, none(), "", &[&ann.client("bob"), &ann], " 400 "),
        (&bundle, none(), "", &[&bob], " 200 "),
        (&bundle, none(), "", &[&eve, &second], " 400 "),
        (&only_root, root.crl(&[&first], 2999), "", &[&ann], " 200 "),
        (&only_root, root.crl(&[&ann], 2999), "", &[&ann], " 400 "),
        (&only_root, root.crl(&[], 2001), "", &[&ann], " 400 "),
        (&bundle, root.crl(&[], 2999), "", &[&bob], " 400 "),
        (&bundle, root.crl(&[], 2999) + &first.crl(&[], 2999), "", &[&bob], " 200 "),
        (&bundle, root.crl(&[&first], 2999) + &first.crl(&[], 2999), "", &[&bob], " 400 "),
        (&only_root, "nonsense".to_owned(), "", &[&ann], " 503 "),
        (&first.pem(), none(), "", &[&bob], " 503 "),
        (&none(), none(), "", &[&ann], " 503 "),
    ] {
        let protected = ingress("web", "/", &[SECRET, ("auth-tls-verify-depth", depth)]);
        let proxy = start_ingresses(&[protected], &[ca_secret("ca", certificates, &crl)]).await;
        assert_contains(&get(&proxy, chain, "/").await, &[expected]);
    }
}

#[tokio::test]
async fn client_certificate_is_requested_only_for_names_that_need_it() {
    let ca = Credential::root("ca");
    let mut foreign = on_host("b.test", ingress("z", "/z", &[("auth-tls-secret", "ca")]));
    foreign["metadata"]["namespace"] = json!("team");
    let mut foreign_secret = ca_secret("ca", &ca.pem(), "");
    foreign_secret["metadata"]["namespace"] = json!("team");
    foreign_secret["metadata"]["uid"] = json!("team-ca");
    let ingresses = [
        ingress("web", "/", &[SECRET, ("server-alias", "alias.test")]),
        on_host("b.test", ingress("open", "/open", &[])),
        on_host("*.w.test", ingress("wildcard", "/", &[SECRET])),
        on_host("open.w.test", ingress("exact", "/", &[])),
        foreign,
    ];
    let proxy = start_ingresses(&ingresses, &[ca_secret("ca", &ca.pem(), ""), foreign_secret]).await;

    let client = TlsClient::new(&[&ca.client("ann")]);
    for (server_name, url, requests, expected) in [
        ("alias.test", "alias.test/", 1, "SUCCESS"),
        ("x.w.test", "X.w.test:443/", 1, "SUCCESS"),
        ("open.w.test", "open.w.test/", 0, " 200 "),
        ("b.test", "b.test/open", 0, " 200 "),
        ("b.test", "b.test/z", 0, " 400 "),
        ("b.test", "a.test/", 0, " 421 "),
        ("b.test", "alias.test/", 0, " 421 "),
        ("127.0.0.1", "a.test/", 0, " 400 "),
    ] {
        let response = client.exchange(&proxy, server_name, &format!("GET https://{url}")).await;
        assert_contains(&response, &[expected]);
        assert_eq!(client.take_requests().len(), requests, "{server_name} {url}");
    }

    let mut reused = client.connect_http2(&proxy, "b.test").await;
    assert_eq!(reused.status("https://b.test/open").await, 200);
    assert_eq!(reused.status("https://a.test/").await, 421);
}

#[tokio::test]
async fn client_certificate_is_verified_against_the_ca_of_the_matching_rule() {
    let [staff, partners] = ["staff", "partners"].map(Credential::root);
    let ingresses = [
        ingress("open", "/", &[]),
        ingress("staff", "/staff", &[SECRET]),
        ingress("partners", "/partners", &[("auth-tls-secret", "partners")]),
        ingress("any", "/any", &[SECRET, ("auth-tls-verify-client", "optional_no_ca")]),
    ];
    let secrets = [ca_secret("ca", &staff.pem(), ""), ca_secret("partners", &partners.pem(), "")];
    let proxy = start_ingresses(&ingresses, &secrets).await;

    let bob = partners.client("bob");
    let client = TlsClient::new(&[&bob]);
    let mut connection = client.connect_http2(&proxy, "a.test").await;
    for (path, expected) in [("/partners", 200), ("/staff", 400), ("/partners/../staff", 400)] {
        assert_eq!(connection.status(&format!("https://a.test{path}")).await, expected, "{path}");
    }
    assert_eq!(client.take_requests(), [2]);
    assert_contains(&get(&proxy, &[&bob], "/any/../partners").await, &["FAILED:"]);
}

#[tokio::test]
async fn client_certificate_protects_the_whole_host_except_acme_challenges() {
    let ca = Credential::root("ca");
    let token = "/.well-known/acme-challenge/token";
    let ingresses =
        [ingress("web", "/web", &[SECRET]), ingress("other", "/", &[]), ingress("solver", token, &[])];
    let proxy = start_ingresses(&ingresses, &[ca_secret("ca", &ca.pem(), "")]).await;

    assert_contains(&get(&proxy, &[&ca.client("ann")], "/").await, &[" 200 ", "SUCCESS"]);
    assert_contains(&get(&proxy, &[], "/").await, &[" 400 "]);
    assert_contains(&proxy.exchange("GET /").await, &[" 400 "]);
    assert_contains(&proxy.exchange(&format!("GET {token}")).await, &[" 200 "]);
    assert_contains(&proxy.exchange(&format!("GET {token}?a")).await, &[" 400 "]);
}

#[tokio::test]
async fn host_restriction_protects_routes_except_acme_challenges() {
    let ca = Credential::root("ca");
    let token = "/.well-known/acme-challenge/token";
    let backends = json!([{"name": "web", "port": 80}]);
    let rules = json!([{"backendRefs": backends},
        {"matches": [{"path": {"type": "Exact", "value": token}}], "backendRefs": backends}]);
    let spec = json!({"parentRefs": [{"name": "g"}], "hostnames": ["a.test"], "rules": rules});
    let endpoint = start_echo_server(false).await;

    for (annotation, with_certificate, without) in
        [(SECRET, "ssl-client-verify", " 400 "), (("server-snippet", "deny all;"), " 503 ", " 503 ")]
    {
        let ingresses = [(ingress("web", "/web", &[annotation]), endpoint)];
        let secrets = vec![ca_secret("ca", &ca.pem(), ""), tls_secret("cert", "a.test", 1).0];
        let routes = vec![crate::gateways::object("HTTPRoute", "r", spec.clone())];
        let proxy = IngressesFixture::start_with_routes(&ingresses, secrets, routes).await;

        assert_contains(&get(&proxy, &[&ca.client("ann")], "/").await, &[with_certificate]);
        assert_contains(&get(&proxy, &[], "/").await, &[without]);
        assert_contains(&proxy.exchange("GET /").await, &[without]);
        assert_contains(&proxy.exchange(&format!("GET {token}")).await, &[" 200 "]);
        assert_contains(&proxy.exchange(&format!("GET {token}?a")).await, &[without]);
    }
}

#[tokio::test]
async fn client_certificate_check_has_no_exemptions() {
    let ca = Credential::root("ca");
    let annotations =
        [SECRET, ("satisfy", "any"), ("allowlist-source-range", "127.0.0.1"), ("enable-cors", "true")];
    let mut with_default = ingress("web", "/web", &annotations);
    with_default["spec"]["defaultBackend"] = json!({"service": {"name": "web", "port": {"number": 80}}});
    let ingresses = [
        with_default,
        ingress("acme", "/.well-known/acme-challenge", &annotations),
        ingress("canary", "/web", &[("canary", "true"), ("canary-weight", "100")]),
    ];
    let proxy = start_ingresses(&ingresses, &[ca_secret("ca", &ca.pem(), "")]).await;

    let anonymous = TlsClient::new(&[]);
    let ann = TlsClient::new(&[&ca.client("ann")]);
    for request in [
        "GET /web",
        "GET /default",
        "OPTIONS /web\norigin: https://b.test",
        "GET /.well-known/acme-challenge/token",
        "GET /web\nx-forwarded-proto: https\nssl-client-verify: SUCCESS",
    ] {
        let refusal = [" 400 ", "a client certificate is required"];
        assert_contains(&proxy.exchange(request).await, &refusal);
        assert_contains(&anonymous.exchange(&proxy, "a.test", request).await, &refusal);
        assert_contains(&ann.exchange(&proxy, "a.test", request).await, &["HTTP/1.1 20"]);
    }
}

#[tokio::test]
async fn canary_with_stricter_client_certificate_check_gets_no_requests() {
    let ca = Credential::root("ca");
    let optional = ("auth-tls-verify-client", "optional");
    let canary = [SECRET, ("canary", "true"), ("canary-weight", "100")];
    for (own, is_served) in [(&[optional][..], true), (&[], false)] {
        let endpoint = start_echo_server(false).await;
        let ingresses = [
            (ingress("main", "/", &[SECRET, optional]), start_echo_server(false).await),
            (ingress("canary", "/", &[&canary, own].concat()), endpoint),
        ];
        let proxy =
            IngressesFixture::start_with_secrets(&ingresses, vec![ca_secret("ca", &ca.pem(), "")]).await;
        assert_eq!(get(&proxy, &[], "/").await.ends_with(&format!(" at {}", endpoint.port())), is_served);
    }
}

#[tokio::test]
async fn changed_client_ca_applies_to_open_connections() {
    let ca = Credential::root("ca");
    let proxy = start_protected(&ca, &[]).await;
    let mut connection = TlsClient::new(&[&ca.client("ann")]).connect_http2(&proxy, "a.test").await;
    assert_eq!(connection.status("https://a.test/").await, 200);

    let other = Credential::root("other");
    let changes = [("MODIFIED", other.pem(), 400), ("MODIFIED", ca.pem(), 200), ("DELETED", ca.pem(), 503)];
    for (index, (kind, certificates, expected)) in changes.into_iter().enumerate() {
        let mut secret = ca_secret("ca", &certificates, "");
        secret["metadata"]["resourceVersion"] = json!((index + 2).to_string());
        proxy.cluster.send("/secrets", json!({"type": kind, "object": secret}));
        let applied = async {
            while connection.status("https://a.test/").await != expected {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        endpoints::with_timeout(applied).await;
    }
}

#[tokio::test]
async fn client_certificate_headers_replace_those_of_the_client() {
    let ca = Credential::root("ca");
    let ann = ca.client("ann");
    let request = "GET /\nssl-client-verify: forged\nSSL_Client_Subject_DN: forged\nssl-client-issuer-dn: forged\n\
                   ssl-client-cert: forged\nconnection: ssl-client-verify";
    let escapes = [(" ", "%20"), ("\n", "%0A"), ("+", "%2B"), ("/", "%2F"), ("=", "%3D")];
    let pem = escapes.iter().fold(ann.pem(), |pem, (from, to)| pem.replace(from, to));

    for passes in [false, true] {
        let pass = ("auth-tls-pass-certificate-to-upstream", &*passes.to_string());
        let proxy = start_protected(&ca, &[pass, ("auth-tls-verify-client", "optional")]).await;

        let response = TlsClient::new(&[&ann]).exchange(&proxy, "a.test", request).await;
        assert_contains(
            &response,
            &[r#"-verify": "SUCCESS""#, r#"subject-dn": "CN=ann""#, r#"issuer-dn": "CN=ca""#],
        );
        assert_eq!(response.contains(&format!(r#""ssl-client-cert": "{pem}""#)), passes, "{response}");

        let plain = proxy.exchange(request).await;
        assert_contains(&plain, &[r#""ssl-client-verify": "NONE""#]);
        assert!(!response.contains("forged") && !plain.contains("forged"), "{response} {plain}");
    }
}

#[tokio::test]
async fn auth_server_gets_client_certificate_headers() {
    let ca = Credential::root("ca");
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let protected = ingress("web", "/", &[SECRET, ("auth-url", "http://web.shop.svc/auth")]);
    let ingresses = [(protected, listener.local_addr().unwrap())];
    let proxy = IngressesFixture::start_with_secrets(&ingresses, vec![ca_secret("ca", &ca.pem(), "")]).await;

    let auth_server = async {
        let (mut stream, head) = accept_request(&listener).await;
        stream.write_all(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n").await.unwrap();
        head
    };
    let chain = [&ca.client("ann")];
    let (response, subrequest) = tokio::join!(get(&proxy, &chain, "/"), auth_server);
    assert_contains(&response, &[" 403 "]);
    assert_contains(&subrequest, &["ssl-client-verify: SUCCESS\r", "ssl-client-subject-dn: CN=ann\r"]);
}

#[tokio::test]
async fn refused_client_certificate_gets_403_error_page_or_https_redirect() {
    let ca = Credential::root("ca");
    let annotations = [
        ("auth-tls-match-cn", "CN=(ann|bob)$"),
        ("auth-tls-error-page", "https://b.test/help"),
        ("force-ssl-redirect", "true"),
    ];
    let proxy = start_protected(&ca, &annotations).await;

    assert_contains(&get(&proxy, &[&ca.client("bob")], "/").await, &[" 200 "]);
    assert_contains(&get(&proxy, &[&ca.client("bobby")], "/").await, &[" 403 "]);
    assert_contains(&get(&proxy, &[], "/").await, &[" 302 ", "location: https://b.test/help\r"]);
    assert_contains(&proxy.exchange("GET /").await, &[" 308 ", "location: https://a.test"]);
}
