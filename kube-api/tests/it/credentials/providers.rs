//! Users of an OpenID Connect provider.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube_api::auth::{Authentication, AuthenticationConfiguration, ClassicProvider};
use kube_api::token::{Audiences, Claims, Signer};
use kube_api::{ApiServer, Clock};
use kube_store::MemoryStore;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use serde_json::{Value, json};
use test_support::Deadline;

use super::loopback::Loopback;
use super::{user, whoami};

const CONFIGURATION: &str = "/.well-known/openid-configuration";

fn key() -> String {
    rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem()
}

/// A provider whose keys are at `/keys`.
async fn provider(key: &str) -> Loopback {
    let keys = Signer::from_pem(key, "").unwrap().jwks();
    Loopback::start(move |own, path, _| match path {
        CONFIGURATION => (200, json!({"issuer": own, "jwks_uri": format!("{own}/keys")})),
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

/// A server that trusts one provider, whose configuration is changed by `more`.
async fn trusting(provider: &Loopback, more: Value) -> ApiServer {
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
async fn a_provider_vouches_for_its_users() {
    let (key, other) = (key(), key());
    let provider = provider(&key).await;
    let server = trusting(&provider, json!({})).await;
    let sign = |key: &str, claims: &Claims| {
        Signer::from_pem(key, provider.url.as_str()).unwrap().sign(claims).unwrap()
    };
    for _ in 0..3 {
        let (name, groups) = user(&whoami(&server, &sign(&key, &claims("ann", &["kubernetes", "x"]))).await);
        assert_eq!(name, "oidc:ann");
        assert_eq!(groups, ["for:kubernetes", "for:x", "system:authenticated"]);
    }
    let ann = claims("ann", &["kubernetes"]);
    for (what, token) in [
        ("another key", sign(&other, &ann)),
        ("another audience", sign(&key, &claims("ann", &["x"]))),
        ("expired", sign(&key, &Claims { exp: 1, ..ann.clone() })),
        ("another issuer", Signer::from_pem(&key, "https://other").unwrap().sign(&ann).unwrap()),
        ("refused by a rule", sign(&key, &claims("eve", &["kubernetes"]))),
    ] {
        assert_eq!(whoami(&server, &token).await.code, 401, "{what}");
    }
    assert_eq!(
        (provider.count(CONFIGURATION), provider.count("/keys")),
        (1, 1),
        "asked once, whatever comes"
    );
}

#[tokio::test]
async fn a_provider_leads_nowhere_else() {
    let key = key();
    let provider = Loopback::start(|own, path, _| match path {
        "/moved" => (302, (own.replace("127.0.0.1", "localhost") + "/there").into()),
        "/false" => (200, json!({"issuer": "https://other", "jwks_uri": format!("{own}/there")})),
        // A host that only the provider names is none of this machine's.
        "/inside" => {
            (200, json!({"issuer": own, "jwks_uri": own.replace("127.0.0.1", "localhost") + "/there"}))
        }
        _ => (200, json!({"keys": []})),
    })
    .await;
    let token =
        Signer::from_pem(&key, provider.url.as_str()).unwrap().sign(&claims("ann", &["kubernetes"])).unwrap();
    for path in ["/moved", "/false", "/inside"] {
        let server = trusting(&provider, json!({"discoveryURL": format!("{}{path}", provider.url)})).await;
        assert_eq!(whoami(&server, &token).await.code, 401, "{path}");
        assert_eq!((provider.count(path), provider.count("/there")), (1, 0), "{path}");
    }
}

#[tokio::test]
async fn flags_describe_one_provider() {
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
        let answer = whoami(&server, &signer.sign(&claims("ann", &["kubernetes"])).unwrap()).await;
        assert_eq!(answer.code, code, "{algorithm}");
        if code == 201 {
            assert_eq!(user(&answer).0, format!("{}#ann", provider.url));
        }
    }
}

/// A token of an issuer for Ann, with further claims.
fn token(key: &str, issuer: &str, more: Value) -> String {
    let signer = Signer::from_pem(key, issuer).unwrap();
    let mut claims = json!({"iss": issuer, "sub": "ann", "aud": "kubernetes", "exp": Clock::system().now().as_second() + 86_400});
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let header = json!({"alg": "ES256", "kid": signer.jwks()["keys"][0]["kid"]});
    let message = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let (der, random) =
        (rcgen::KeyPair::from_pem(key).unwrap().serialize_der(), ring::rand::SystemRandom::new());
    let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &der, &random).unwrap();
    format!("{message}.{}", URL_SAFE_NO_PAD.encode(pair.sign(&random, message.as_bytes()).unwrap()))
}

#[tokio::test]
async fn groups_may_be_a_distributed_claim() {
    let (key, other) = (key(), key());
    let (own_key, keys) = (key.clone(), Signer::from_pem(&key, "").unwrap().jwks());
    let provider = Loopback::start(move |own, path, _| match path {
        CONFIGURATION => (200, json!({"issuer": own, "jwks_uri": format!("{own}/moved")})),
        "/moved" => (302, "/keys".into()),
        "/keys" => (200, keys.clone()),
        "/good" => (200, token(&own_key, own, json!({"groups": ["far"]})).into()),
        "/forged" => (200, token(&other, own, json!({"groups": ["far"]})).into()),
        "/for-others" => (200, token(&own_key, own, json!({"groups": ["far"], "aud": "x"})).into()),
        _ => (404, json!({})),
    })
    .await;
    let mut classic = ClassicProvider::new(provider.url.as_str(), "kubernetes");
    (classic.ca_pem, classic.groups_claim) = (provider.ca_pem.clone(), "groups".to_owned());
    classic.signing_algorithms = vec!["ES256".to_owned()];
    let mut authentication = Authentication::default();
    authentication.tokens.push(Arc::new(classic.users(&[], Clock::system()).unwrap()));
    let server = server(authentication).await;
    let from = |path: &str| {
        let source = json!({"endpoint": format!("{}{path}", provider.url), "access_token": "t"});
        token(&key, &provider.url, json!({"_claim_names": {"groups": "s"}, "_claim_sources": {"s": source}}))
    };
    assert_eq!(user(&whoami(&server, &from("/good")).await).1, ["far", "system:authenticated"]);
    for path in ["/forged", "/for-others", "/missing"] {
        assert_eq!(whoami(&server, &from(path)).await.code, 401, "{path}");
    }
}

#[tokio::test]
async fn keys_outlast_an_outage_but_not_their_withdrawal() {
    let key = key();
    let published = Arc::new(Mutex::new((200, Signer::from_pem(&key, "").unwrap().jwks())));
    let keys = Arc::clone(&published);
    let provider = Loopback::start(move |own, path, _| match path {
        CONFIGURATION => (200, json!({"issuer": own, "jwks_uri": format!("{own}/keys")})),
        _ => keys.lock().unwrap().clone(),
    })
    .await;
    let (server, token) = (trusting(&provider, json!({})).await, token(&key, &provider.url, json!({})));
    assert_eq!(whoami(&server, &token).await.code, 201);
    let later = async |answer| {
        *published.lock().unwrap() = answer;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(7200)).await;
        tokio::time::resume();
    };
    later((503, json!({}))).await;
    assert_eq!((whoami(&server, &token).await.code, provider.count("/keys")), (201, 2));
    later((200, json!({"keys": []}))).await;
    let deadline = Deadline::start();
    while whoami(&server, &token).await.code != 401 {
        deadline.sleep(Duration::from_millis(5)).await;
    }
}
