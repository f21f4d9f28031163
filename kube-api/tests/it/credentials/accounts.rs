//! Service account token authentication.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube_api::auth::Authentication;
use kube_api::auth::AuthorizationMode::{Node, Rbac};
use kube_api::internal::AuditAnnotations;
use kube_api::{ApiServer, Config, User};
use kube_api_pki::token::{Audiences, BoundObjectRef, Claims, KubernetesClaim, Signer};
use kube_store::MemoryStore;
use rcgen::KeyPair;
use serde_json::{Value, json};

use super::{ACCOUNTS, PODS, name_and_groups, send, token_review_status, whoami};
use crate::raw::AdminFixture;

const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

struct TokenFixture {
    admin: AdminFixture,
    key: KeyPair,
}

impl TokenFixture {
    async fn start(authentication: Authentication) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let config = Config { service_account_key: Some(key.serialize_pem()), ..Config::default() };
        let server = ApiServer::builder(Arc::new(MemoryStore::new())).config(config);
        let server = server.authentication(authentication).authorization([Node, Rbac]).build().await.unwrap();
        let admin = AdminFixture { service: server.as_user(User::admin()), server };
        admin.post(ACCOUNTS, json!({"metadata": {"name": "default"}})).await.ok();
        Self { admin, key }
    }

    async fn request_token(&self, spec: Value) -> Value {
        let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec});
        self.admin.post(&format!("{ACCOUNTS}/default/token"), request).await.ok()
    }

    async fn token(&self, spec: Value) -> String {
        self.request_token(spec).await["status"]["token"].as_str().unwrap().to_owned()
    }

    async fn bound_token(&self, kind: &str, object: &Value) -> String {
        let meta = &object["metadata"];
        let reference = json!({"kind": kind, "apiVersion": "v1", "name": meta["name"], "uid": meta["uid"]});
        self.token(json!({"boundObjectRef": reference})).await
    }

    async fn whoami_status(&self, token: &str) -> u16 {
        whoami(&self.admin.server, token).await.code
    }

    /// Builds valid claims for the `default` ServiceAccount, for a test to sign itself.
    async fn claims(&self) -> Claims {
        let account = self.admin.get(&format!("{ACCOUNTS}/default")).await.ok();
        let now = kube_api::Clock::system().now().as_second();
        Claims {
            sub: "system:serviceaccount:default:default".into(),
            aud: Audiences(vec![ISSUER.into()]),
            exp: now + 600,
            nbf: now,
            iat: now,
            kubernetes: KubernetesClaim {
                namespace: "default".into(),
                serviceaccount: BoundObjectRef {
                    name: "default".into(),
                    uid: account["metadata"]["uid"].as_str().unwrap().into(),
                },
                ..KubernetesClaim::default()
            },
            ..Claims::default()
        }
    }
}

fn encode_segment(json: &Value) -> String {
    URL_SAFE_NO_PAD.encode(json.to_string())
}

fn claims_of(token: &str) -> Value {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap()).unwrap()
}

#[tokio::test]
async fn security_forged_or_invalid_service_account_token_is_rejected() {
    let fixture = TokenFixture::start(Authentication::default()).await;
    let pem = fixture.key.serialize_pem();
    let signer = Signer::from_pem(&pem, ISSUER).unwrap();
    let claims = fixture.claims().await;
    let good = signer.sign(&claims).unwrap();
    assert_eq!(
        name_and_groups(&whoami(&fixture.admin.server, &good).await).0,
        "system:serviceaccount:default:default"
    );
    let [_, payload, signature] = good.split('.').collect::<Vec<_>>().try_into().unwrap();
    let id = signer.jwks()["keys"][0]["kid"].clone();
    let public = fixture.key.public_key_pem();
    let now = claims.iat;
    let guessed = format!("{}.{payload}", encode_segment(&json!({"alg": "HS256", "kid": id})));
    let by_public = |key: &[u8]| {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key);
        format!("{guessed}.{}", URL_SAFE_NO_PAD.encode(ring::hmac::sign(&key, guessed.as_bytes())))
    };
    let other = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
    for (case, token) in [
        (
            "wrong audience",
            signer.sign(&Claims { aud: Audiences(vec!["other".into()]), ..claims.clone() }).unwrap(),
        ),
        ("expired", signer.sign(&Claims { exp: now - 61, ..claims.clone() }).unwrap()),
        ("not yet valid", signer.sign(&Claims { nbf: now + 300, ..claims.clone() }).unwrap()),
        ("no algorithm", format!("{}.{payload}.", encode_segment(&json!({"alg": "none", "kid": id})))),
        ("the public key as a secret", by_public(public.as_bytes())),
        ("the public key's bytes as a secret", by_public(fixture.key.public_key_raw())),
        (
            "unknown key",
            format!("{}.{payload}.{signature}", encode_segment(&json!({"alg": "ES256", "kid": "other"}))),
        ),
        ("foreign key", Signer::from_pem(&other, ISSUER).unwrap().sign(&claims).unwrap()),
        ("foreign issuer", Signer::from_pem(&pem, "https://other").unwrap().sign(&claims).unwrap()),
        (
            "other claims",
            good.replace(payload, &encode_segment(&json!({"iss": ISSUER, "sub": "system:admin"}))),
        ),
    ] {
        assert_eq!(fixture.whoami_status(&token).await, 401, "{case}");
    }
}

#[tokio::test]
async fn security_bound_token_is_revoked_with_its_object() {
    let fixture = TokenFixture::start(Authentication::default()).await;
    let admin = &fixture.admin;
    let node = admin.post("/api/v1/nodes", json!({"metadata": {"name": "a"}})).await.ok();
    let spec = json!({"nodeName": "a", "containers": [{"name": "c", "image": "i"}], "terminationGracePeriodSeconds": 0});
    let pod = json!({"metadata": {"name": "a"}, "spec": spec});
    let created = admin.post(PODS, pod.clone()).await.ok();
    let of_node = fixture.bound_token("Node", &node).await;
    let of_pod = fixture.bound_token("Pod", &created).await;
    let unbound = fixture.token(json!({})).await;
    let claims = &claims_of(&of_pod)["kubernetes.io"];
    assert_eq!((&claims["node"]["name"], &claims["node"]["uid"]), (&json!("a"), &node["metadata"]["uid"]));
    assert_eq!(
        [
            fixture.whoami_status(&of_node).await,
            fixture.whoami_status(&of_pod).await,
            fixture.whoami_status(&unbound).await
        ],
        [201; 3]
    );
    admin.delete("/api/v1/nodes/a").await.ok();
    admin.post("/api/v1/nodes", json!({"metadata": {"name": "a"}})).await.ok();
    assert_eq!(
        [fixture.whoami_status(&of_node).await, fixture.whoami_status(&of_pod).await],
        [401, 201],
        "the node is another one"
    );
    admin.call(http::Method::DELETE, &format!("{PODS}/a?gracePeriodSeconds=0"), "", "").await.ok();
    assert_eq!(fixture.whoami_status(&of_pod).await, 401);
    admin.post(PODS, pod).await.ok();
    assert_eq!(fixture.whoami_status(&of_pod).await, 401, "the pod has another uid");
    admin.delete(&format!("{ACCOUNTS}/default")).await.ok();
    admin.post(ACCOUNTS, json!({"metadata": {"name": "default"}})).await.ok();
    assert_eq!(fixture.whoami_status(&unbound).await, 401, "the account is another one");
}

#[tokio::test]
async fn service_account_issuer_serves_oidc_discovery_and_jwks() {
    let fixture = TokenFixture::start(Authentication::default()).await;
    let server = &fixture.admin.server;
    let token = fixture.token(json!({})).await;
    let get = async |token: &str, path: &str| send(server, token, "GET", path, Value::Null).await;
    let document = "/.well-known/openid-configuration";
    let keys = "/openid/v1/jwks";
    assert_eq!([get("", document).await.code, get("", keys).await.code], [403, 403]);
    let found = get(&token, document).await;
    assert_eq!(found.headers["cache-control"], "public, max-age=3600");
    let expected = json!({
        "issuer": ISSUER, "jwks_uri": "https://127.0.0.1:6443/openid/v1/jwks", "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"], "id_token_signing_alg_values_supported": ["ES256"],
    });
    assert_eq!(found.ok(), expected);
    let found = get(&token, keys).await;
    assert_eq!(found.headers["content-type"], "application/jwk-set+json");
    let signer = Signer::from_pem(&fixture.key.serialize_pem(), ISSUER).unwrap();
    assert_eq!(found.ok(), signer.jwks());
}

#[tokio::test]
async fn automounted_pod_token_gets_extended_expiration() {
    let mut authentication = Authentication::default();
    authentication.service_accounts.longest = Duration::from_secs(7200);
    let fixture = TokenFixture::start(authentication).await;
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    let pod = fixture.admin.post(PODS, json!({"metadata": {"name": "a"}, "spec": spec})).await.ok();
    let bound = json!({"kind": "Pod", "apiVersion": "v1", "name": "a", "uid": pod["metadata"]["uid"]});
    let year: i64 = 365 * 24 * 3600;
    for (spec, lifetime, warns) in [
        (json!({"boundObjectRef": bound, "expirationSeconds": 3607}), year, Some(3607)),
        (json!({"boundObjectRef": bound, "expirationSeconds": 3607, "audiences": ["other"]}), 3607, None),
        (json!({"boundObjectRef": bound, "expirationSeconds": 3600}), 3600, None),
        (json!({"expirationSeconds": 3607}), 3607, None),
        (json!({"expirationSeconds": 9000}), 7200, None),
    ] {
        let response = fixture.request_token(spec.clone()).await;
        let claims = claims_of(response["status"]["token"].as_str().unwrap());
        let since = |time: &Value| time.as_i64().map(|time| time - claims["iat"].as_i64().unwrap());
        assert_eq!(since(&claims["exp"]), Some(lifetime), "{spec}");
        assert_eq!(since(&claims["kubernetes.io"]["warnafter"]), warns, "{spec}");
        assert_eq!(response["spec"]["expirationSeconds"], lifetime.min(7200).min(warns.unwrap_or(lifetime)));
    }
    let claims = fixture.claims().await;
    let kubernetes = KubernetesClaim { warn_after: Some(claims.iat - 5), ..claims.kubernetes.clone() };
    let signer = Signer::from_pem(&fixture.key.serialize_pem(), ISSUER).unwrap();
    let stale = signer.sign(&Claims { kubernetes, ..claims }).unwrap();
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}).to_string();
    let request = http::Request::post("/apis/authentication.k8s.io/v1/selfsubjectreviews")
        .header("authorization", format!("Bearer {stale}"))
        .header("content-type", "application/json");
    let request = request.body(http_body_util::Full::<bytes::Bytes>::from(review)).unwrap();
    let response = tower::ServiceExt::oneshot(fixture.admin.server.clone(), request).await.unwrap();
    let notes = &response.extensions().get::<AuditAnnotations>().unwrap().0;
    assert!(
        notes["authentication.k8s.io/stale-token"]
            .starts_with("subject: system:serviceaccount:default:default, seconds")
    );
}

#[tokio::test]
async fn token_review_checks_audiences_and_token_request_checks_uid() {
    let fixture = TokenFixture::start(Authentication::default()).await;
    let token = fixture.token(json!({"audiences": ["a", "b"]})).await;
    let review =
        async |audiences: &[&str]| token_review_status(&fixture.admin.server, &token, audiences).await;
    let accepted = review(&["x", "b"]).await;
    assert_eq!((&accepted["authenticated"], &accepted["audiences"]), (&json!(true), &json!(["b"])));
    for audiences in [&["x"][..], &[]] {
        let refused = review(audiences).await;
        assert_eq!(refused.get("authenticated"), None);
        assert_eq!(refused["error"], "the token's audiences do not match the requested audiences");
    }
    let account = fixture.admin.get(&format!("{ACCOUNTS}/default")).await.ok();
    for (uid, code) in [(account["metadata"]["uid"].clone(), 201), (json!("other"), 409)] {
        let request = json!({"metadata": {"uid": uid}, "spec": {}});
        assert_eq!(fixture.admin.post(&format!("{ACCOUNTS}/default/token"), request).await.code, code);
    }
}

#[tokio::test]
async fn legacy_secret_token_use_sets_last_used_label() {
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair};
    let TokenFixture { admin, key } = TokenFixture::start(Authentication::default()).await;
    let random = ring::rand::SystemRandom::new();
    let uid = admin.get(&format!("{ACCOUNTS}/default")).await.ok()["metadata"]["uid"].take();
    let of = |key: &str| format!("kubernetes.io/serviceaccount/{key}");
    let claims = json!({
        "iss": "kubernetes/serviceaccount", of("namespace"): "default", of("secret.name"): "s",
        of("service-account.name"): "default", of("service-account.uid"): uid,
    });
    let text =
        [json!({"alg": "ES256"}), claims].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let key = EcdsaKeyPair::from_pkcs8(&ES256, &key.serialize_der(), &random).unwrap();
    let token = format!("{text}.{}", URL_SAFE_NO_PAD.encode(key.sign(&random, text.as_bytes()).unwrap()));
    let secrets = "/api/v1/namespaces/default/secrets";
    admin.post(secrets, json!({"metadata": {"name": "s"}, "stringData": {"token": token}})).await.ok();
    whoami(&admin.server, &token).await.ok();
    let labels = admin.get(&format!("{secrets}/s")).await.ok()["metadata"]["labels"].take();
    let tracking =
        "/api/v1/namespaces/kube-system/configmaps/kube-apiserver-legacy-service-account-token-tracking";
    let since = admin.get(tracking).await.ok()["data"]["since"].take();
    assert!(labels["kubernetes.io/legacy-token-last-used"].as_str().unwrap() >= since.as_str().unwrap());
}
