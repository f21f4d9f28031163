//! OpenID Connect (OIDC) authentication.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube_api::auth::{Authentication, AuthenticationConfiguration, ClassicProvider};
use kube_api::{ApiServer, Clock};
use kube_api_pki::token::{Audiences, Claims, Signer};
use kube_store::MemoryStore;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};
use test_support::Deadline;

use super::loopback::FakeAuthServer;
use super::{name_and_groups, whoami};

const DISCOVERY_PATH: &str = "/.well-known/openid-configuration";

fn key() -> String {
    rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem()
}

/// Starts an OIDC provider that serves its JWKS at `/keys`.
async fn provider(key: &str) -> FakeAuthServer {
    let keys = Signer::from_pem(key, "").unwrap().jwks();
    FakeAuthServer::start(move |base_url, path, _| match path {
        DISCOVERY_PATH => (200, json!({"issuer": base_url, "jwks_uri": format!("{base_url}/keys")})),
        "/keys" => (200, keys.clone()),
        _ => (404, json!({})),
    })
    .await
}

fn claims(name: &str, audiences: &[&str]) -> Claims {
    let now = Clock::system().now().as_second();
    let aud = Audiences(audiences.iter().map(|audience| (*audience).to_owned()).collect());
    Claims { sub: name.to_owned(), aud, exp: now + 60, ..Claims::default() }
}

async fn server(authentication: Authentication) -> ApiServer {
    ApiServer::builder(Arc::new(MemoryStore::new())).authentication(authentication).build().await.unwrap()
}

/// Starts an API server that trusts one provider. `more` overrides fields of the issuer configuration.
async fn server_trusting(provider: &FakeAuthServer, more: Value) -> ApiServer {
    let mut jwt = json!({
        "issuer": {"url": provider.url, "certificateAuthority": provider.ca_pem, "audiences": ["kubernetes"]},
        "claimMappings": {
            "username": {"expression": "'oidc:' + claims.sub"}, "groups": {"claim": "aud", "prefix": "for:"},
        },
        "claimValidationRules": [{"expression": "claims.sub != 'eve'", "message": "not her"}],
    });
    for (name, value) in more.as_object().unwrap() {
        jwt["issuer"][name] = value.clone();
    }
    let file = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AuthenticationConfiguration", "jwt": [jwt]});
    let configuration =
        AuthenticationConfiguration::from_yaml(&file.to_string(), &[], Clock::system()).unwrap();
    let mut authentication = Authentication::default();
    authentication.tokens.push(Arc::new(configuration.users));
    server(authentication).await
}

#[tokio::test]
async fn oidc_maps_valid_token_to_user_and_rejects_invalid() {
    let (key, other) = (key(), key());
    let provider = provider(&key).await;
    let server = server_trusting(&provider, json!({})).await;
    let sign = |key: &str, claims: &Claims| {
        Signer::from_pem(key, provider.url.as_str()).unwrap().sign(claims).unwrap()
    };
    for _ in 0..3 {
        let (name, groups) =
            name_and_groups(&whoami(&server, &sign(&key, &claims("ann", &["kubernetes", "x"]))).await);
        assert_eq!(name, "oidc:ann");
        assert_eq!(groups, ["for:kubernetes", "for:x", "system:authenticated"]);
    }
    let ann = claims("ann", &["kubernetes"]);
    for (case, token) in [
        ("another key", sign(&other, &ann)),
        ("another audience", sign(&key, &claims("ann", &["x"]))),
        ("expired", sign(&key, &Claims { exp: 1, ..ann.clone() })),
        ("another issuer", Signer::from_pem(&key, "https://other").unwrap().sign(&ann).unwrap()),
        ("refused by a rule", sign(&key, &claims("eve", &["kubernetes"]))),
    ] {
        assert_eq!(whoami(&server, &token).await.code, 401, "{case}");
    }
    assert_eq!(
        (provider.count(DISCOVERY_PATH), provider.count("/keys")),
        (1, 1),
        "asked once, whatever comes"
    );
}

#[tokio::test]
async fn oidc_discovery_never_contacts_other_hosts() {
    let key = key();
    let provider = FakeAuthServer::start(|base_url, path, _| match path {
        "/moved" => (302, (base_url.replace("127.0.0.1", "localhost") + "/there").into()),
        "/false" => (200, json!({"issuer": "https://other", "jwks_uri": format!("{base_url}/there")})),
        // A host that only the discovery document names must not be a local address.
        "/inside" => (
            200,
            json!({"issuer": base_url, "jwks_uri": base_url.replace("127.0.0.1", "localhost") + "/there"}),
        ),
        _ => (200, json!({"keys": []})),
    })
    .await;
    let token =
        Signer::from_pem(&key, provider.url.as_str()).unwrap().sign(&claims("ann", &["kubernetes"])).unwrap();
    for path in ["/moved", "/false", "/inside"] {
        let server =
            server_trusting(&provider, json!({"discoveryURL": format!("{}{path}", provider.url)})).await;
        assert_eq!(whoami(&server, &token).await.code, 401, "{path}");
        assert_eq!((provider.count(path), provider.count("/there")), (1, 0), "{path}");
    }
}

#[tokio::test]
async fn oidc_flags_configure_provider_and_signing_algorithms() {
    let key = key();
    let provider = provider(&key).await;
    for (algorithm, code) in [("RS256", 401), ("ES256", 201)] {
        let mut classic = ClassicProvider::new(provider.url.as_str(), "kubernetes");
        classic.ca_pem = provider.ca_pem.clone();
        classic.signing_algorithms = vec![algorithm.to_owned()];
        let mut authentication = Authentication::default();
        authentication.tokens.push(Arc::new(classic.users(&[], Clock::system()).unwrap()));
        let server = server(authentication).await;
        let signer = Signer::from_pem(&key, provider.url.as_str()).unwrap();
        let response = whoami(&server, &signer.sign(&claims("ann", &["kubernetes"])).unwrap()).await;
        assert_eq!(response.code, code, "{algorithm}");
        if code == 201 {
            assert_eq!(name_and_groups(&response).0, format!("{}#ann", provider.url));
        }
    }
}

/// Signs a token from `issuer` for the user `ann`, with extra claims.
fn token(key: &str, issuer: &str, more: Value) -> String {
    let signer = Signer::from_pem(key, issuer).unwrap();
    let mut claims = json!({"iss": issuer, "sub": "ann", "aud": "kubernetes", "exp": Clock::system().now().as_second() + 86_400});
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let header = json!({"alg": "ES256", "kid": signer.jwks()["keys"][0]["kid"]});
    let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let der = rcgen::KeyPair::from_pem(key).unwrap().serialize_der();
    let random = ring::rand::SystemRandom::new();
    let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &der, &random).unwrap();
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(pair.sign(&random, message.as_bytes()).unwrap()))
}

#[tokio::test]
async fn oidc_resolves_groups_from_distributed_claim() {
    let (key, other) = (key(), key());
    let own_key = key.clone();
    let keys = Signer::from_pem(&key, "").unwrap().jwks();
    let provider = FakeAuthServer::start(move |base_url, path, _| match path {
        DISCOVERY_PATH => (200, json!({"issuer": base_url, "jwks_uri": format!("{base_url}/moved")})),
        "/moved" => (302, "/keys".into()),
        "/keys" => (200, keys.clone()),
        "/good" => (200, token(&own_key, base_url, json!({"groups": ["far"]})).into()),
        "/forged" => (200, token(&other, base_url, json!({"groups": ["far"]})).into()),
        "/for-others" => (200, token(&own_key, base_url, json!({"groups": ["far"], "aud": "x"})).into()),
        _ => (404, json!({})),
    })
    .await;
    let mut classic = ClassicProvider::new(provider.url.as_str(), "kubernetes");
    classic.ca_pem = provider.ca_pem.clone();
    classic.groups_claim = "groups".to_owned();
    classic.signing_algorithms = vec!["ES256".to_owned()];
    let mut authentication = Authentication::default();
    authentication.tokens.push(Arc::new(classic.users(&[], Clock::system()).unwrap()));
    let server = server(authentication).await;
    let from = |path: &str| {
        let source = json!({"endpoint": format!("{}{path}", provider.url), "access_token": "t"});
        token(&key, &provider.url, json!({"_claim_names": {"groups": "s"}, "_claim_sources": {"s": source}}))
    };
    assert_eq!(name_and_groups(&whoami(&server, &from("/good")).await).1, ["far", "system:authenticated"]);
    for path in ["/forged", "/for-others", "/missing"] {
        assert_eq!(whoami(&server, &from(path)).await.code, 401, "{path}");
    }
}

#[tokio::test]
async fn oidc_cached_keys_survive_provider_outage_but_not_key_removal() {
    let key = key();
    let published = Arc::new(Mutex::new((200, Signer::from_pem(&key, "").unwrap().jwks())));
    let keys = Arc::clone(&published);
    let provider = FakeAuthServer::start(move |base_url, path, _| match path {
        DISCOVERY_PATH => (200, json!({"issuer": base_url, "jwks_uri": format!("{base_url}/keys")})),
        _ => keys.lock().unwrap().clone(),
    })
    .await;
    let server = server_trusting(&provider, json!({})).await;
    let token = token(&key, &provider.url, json!({}));
    assert_eq!(whoami(&server, &token).await.code, 201);
    let publish_and_advance = async |response| {
        *published.lock().unwrap() = response;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(7200)).await;
        tokio::time::resume();
    };
    publish_and_advance((503, json!({}))).await;
    assert_eq!((whoami(&server, &token).await.code, provider.count("/keys")), (201, 2));
    publish_and_advance((200, json!({"keys": []}))).await;
    let deadline = Deadline::start();
    while whoami(&server, &token).await.code != 401 {
        deadline.sleep(Duration::from_millis(5)).await;
    }
}

#[tokio::test]
async fn oidc_metrics_count_results_and_key_fetches() {
    let key = key();
    let provider = provider(&key).await;
    let server = server_trusting(&provider, json!({})).await;
    let signer = Signer::from_pem(&key, provider.url.as_str()).unwrap();
    for name in ["ann", "ann", "eve"] {
        whoami(&server, &signer.sign(&claims(name, &["kubernetes"])).unwrap()).await;
    }
    let admin = crate::raw::AdminFixture { service: server.as_user(kube_api::User::admin()), server };
    let text = String::from_utf8(admin.get("/metrics").await.bytes.to_vec()).unwrap();
    let digest = ring::digest::digest(&ring::digest::SHA256, provider.url.as_bytes());
    let issuer = format!("jwt_issuer_hash=\"sha256:{}\"", hex::encode(digest));
    for series in [
        format!("latency_seconds_count{{result=\"success\",{issuer}}} 2"),
        format!("latency_seconds_count{{result=\"failure\",{issuer}}} 1"),
        format!("jwks_fetch_last_timestamp_seconds{{result=\"success\",{issuer}}} "),
        format!("jwks_fetch_last_key_set_info{{{issuer},hash=\"sha256:"),
    ] {
        assert!(
            text.contains(&format!("apiserver_authentication_jwt_authenticator_{series}")),
            "{series}\n{text}"
        );
    }
}
