//! Tokens of service accounts.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kube_api::admission::AuditAnnotations;
use kube_api::auth::Authentication;
use kube_api::auth::AuthorizationMode::{Node, Rbac};
use kube_api::token::{Audiences, Bound, Claims, Kubernetes, Signer};
use kube_api::{ApiServer, Config, User};
use kube_store::MemoryStore;
use rcgen::KeyPair;
use serde_json::{Value, json};

use super::{ACCOUNTS, PODS, reviewed, send, user, whoami};
use crate::raw::Admin;

const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

struct Site {
    admin: Admin,
    key: KeyPair,
}

impl Site {
    async fn start(authentication: Authentication) -> Self {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let config = Config { service_account_key: Some(key.serialize_pem()), ..Config::default() };
        let server = ApiServer::builder(Arc::new(MemoryStore::new())).config(config);
        let server = server.authentication(authentication).authorization([Node, Rbac]).build().await.unwrap();
        let admin = Admin { service: server.as_user(User::admin()), server };
        admin.post(ACCOUNTS, json!({"metadata": {"name": "default"}})).await.ok();
        Self { admin, key }
    }

    async fn request(&self, spec: Value) -> Value {
        let request = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": spec});
        self.admin.post(&format!("{ACCOUNTS}/default/token"), request).await.ok()
    }

    async fn token(&self, spec: Value) -> String {
        self.request(spec).await["status"]["token"].as_str().unwrap().to_owned()
    }

    async fn bound(&self, kind: &str, object: &Value) -> String {
        let meta = &object["metadata"];
        let reference = json!({"kind": kind, "apiVersion": "v1", "name": meta["name"], "uid": meta["uid"]});
        self.token(json!({"boundObjectRef": reference})).await
    }

    async fn code(&self, token: &str) -> u16 {
        whoami(&self.admin.server, token).await.code
    }

    /// What somebody who has the key can say of the account.
    async fn claims(&self) -> Claims {
        let account = self.admin.get(&format!("{ACCOUNTS}/default")).await.ok();
        let now = kube_api::Clock::system().now().as_second();
        Claims {
            sub: "system:serviceaccount:default:default".into(),
            aud: Audiences(vec![ISSUER.into()]),
            exp: now + 600,
            nbf: now,
            iat: now,
            kubernetes: Kubernetes {
                namespace: "default".into(),
                serviceaccount: Bound {
                    name: "default".into(),
                    uid: account["metadata"]["uid"].as_str().unwrap().into(),
                },
                ..Kubernetes::default()
            },
            ..Claims::default()
        }
    }
}

fn part(json: &Value) -> String {
    URL_SAFE_NO_PAD.encode(json.to_string())
}

fn claims_of(token: &str) -> Value {
    serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap()).unwrap()).unwrap()
}

#[tokio::test]
async fn security_14_a_token_that_was_not_made_so_is_nobodys() {
    let site = Site::start(Authentication::default()).await;
    let pem = site.key.serialize_pem();
    let (signer, claims) = (Signer::from_pem(&pem, ISSUER).unwrap(), site.claims().await);
    let good = signer.sign(&claims).unwrap();
    assert_eq!(user(&whoami(&site.admin.server, &good).await).0, "system:serviceaccount:default:default");
    let [_, payload, signature] = good.split('.').collect::<Vec<_>>().try_into().unwrap();
    let id = signer.jwks()["keys"][0]["kid"].clone();
    let (public, now) = (site.key.public_key_pem(), claims.iat);
    let guessed = format!("{}.{payload}", part(&json!({"alg": "HS256", "kid": id})));
    let by_public = |key: &[u8]| {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, key);
        format!("{guessed}.{}", URL_SAFE_NO_PAD.encode(ring::hmac::sign(&key, guessed.as_bytes())))
    };
    let other = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap().serialize_pem();
    for (what, token) in [
        (
            "wrong audience",
            signer.sign(&Claims { aud: Audiences(vec!["other".into()]), ..claims.clone() }).unwrap(),
        ),
        ("expired", signer.sign(&Claims { exp: now - 61, ..claims.clone() }).unwrap()),
        ("not yet valid", signer.sign(&Claims { nbf: now + 300, ..claims.clone() }).unwrap()),
        ("no algorithm", format!("{}.{payload}.", part(&json!({"alg": "none", "kid": id})))),
        ("the public key as a secret", by_public(public.as_bytes())),
        ("the public key's bytes as a secret", by_public(site.key.public_key_raw())),
        ("unknown key", format!("{}.{payload}.{signature}", part(&json!({"alg": "ES256", "kid": "other"})))),
        ("foreign key", Signer::from_pem(&other, ISSUER).unwrap().sign(&claims).unwrap()),
        ("foreign issuer", Signer::from_pem(&pem, "https://other").unwrap().sign(&claims).unwrap()),
        ("other claims", good.replace(payload, &part(&json!({"iss": ISSUER, "sub": "system:admin"})))),
    ] {
        assert_eq!(site.code(&token).await, 401, "{what}");
    }
}

#[tokio::test]
async fn security_14_a_token_dies_with_what_it_is_bound_to() {
    let site = Site::start(Authentication::default()).await;
    let admin = &site.admin;
    let node = admin.post("/api/v1/nodes", json!({"metadata": {"name": "a"}})).await.ok();
    let spec = json!({"nodeName": "a", "containers": [{"name": "c", "image": "i"}], "terminationGracePeriodSeconds": 0});
    let pod = json!({"metadata": {"name": "a"}, "spec": spec});
    let made = admin.post(PODS, pod.clone()).await.ok();
    let (of_node, of_pod) = (site.bound("Node", &node).await, site.bound("Pod", &made).await);
    let free = site.token(json!({})).await;
    let claims = &claims_of(&of_pod)["kubernetes.io"];
    assert_eq!((&claims["node"]["name"], &claims["node"]["uid"]), (&json!("a"), &node["metadata"]["uid"]));
    assert_eq!([site.code(&of_node).await, site.code(&of_pod).await, site.code(&free).await], [201; 3]);
    admin.delete("/api/v1/nodes/a").await.ok();
    admin.post("/api/v1/nodes", json!({"metadata": {"name": "a"}})).await.ok();
    assert_eq!([site.code(&of_node).await, site.code(&of_pod).await], [401, 201], "the node is another one");
    admin.call(http::Method::DELETE, &format!("{PODS}/a?gracePeriodSeconds=0"), "", "").await.ok();
    assert_eq!(site.code(&of_pod).await, 401);
    admin.post(PODS, pod).await.ok();
    assert_eq!(site.code(&of_pod).await, 401, "the pod has another uid");
    admin.delete(&format!("{ACCOUNTS}/default")).await.ok();
    admin.post(ACCOUNTS, json!({"metadata": {"name": "default"}})).await.ok();
    assert_eq!(site.code(&free).await, 401, "the account is another one");
}

#[tokio::test]
async fn others_can_verify_tokens() {
    let site = Site::start(Authentication::default()).await;
    let (server, token) = (&site.admin.server, site.token(json!({})).await);
    let get = async |token: &str, path: &str| send(server, token, "GET", path, Value::Null).await;
    let (document, keys) = ("/.well-known/openid-configuration", "/openid/v1/jwks");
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
    let signer = Signer::from_pem(&site.key.serialize_pem(), ISSUER).unwrap();
    assert_eq!(found.ok(), signer.jwks());
}

#[tokio::test]
async fn a_token_that_a_pod_gets_unasked_lives_longer_than_it_seems() {
    let mut authentication = Authentication::default();
    authentication.service_accounts.longest = Duration::from_secs(7200);
    let site = Site::start(authentication).await;
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    let pod = site.admin.post(PODS, json!({"metadata": {"name": "a"}, "spec": spec})).await.ok();
    let bound = json!({"kind": "Pod", "apiVersion": "v1", "name": "a", "uid": pod["metadata"]["uid"]});
    let year: i64 = 365 * 24 * 3600;
    for (spec, lives, warns) in [
        (json!({"boundObjectRef": bound, "expirationSeconds": 3607}), year, Some(3607)),
        (json!({"boundObjectRef": bound, "expirationSeconds": 3607, "audiences": ["other"]}), 3607, None),
        (json!({"boundObjectRef": bound, "expirationSeconds": 3600}), 3600, None),
        (json!({"expirationSeconds": 3607}), 3607, None),
        (json!({"expirationSeconds": 9000}), 7200, None),
    ] {
        let answer = site.request(spec.clone()).await;
        let claims = claims_of(answer["status"]["token"].as_str().unwrap());
        let since = |time: &Value| time.as_i64().map(|time| time - claims["iat"].as_i64().unwrap());
        assert_eq!(since(&claims["exp"]), Some(lives), "{spec}");
        assert_eq!(since(&claims["kubernetes.io"]["warnafter"]), warns, "{spec}");
        assert_eq!(answer["spec"]["expirationSeconds"], lives.min(7200).min(warns.unwrap_or(lives)));
    }
    let claims = site.claims().await;
    let kubernetes = Kubernetes { warn_after: Some(claims.iat - 5), ..claims.kubernetes.clone() };
    let signer = Signer::from_pem(&site.key.serialize_pem(), ISSUER).unwrap();
    let stale = signer.sign(&Claims { kubernetes, ..claims }).unwrap();
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}).to_string();
    let request = http::Request::post("/apis/authentication.k8s.io/v1/selfsubjectreviews")
        .header("authorization", format!("Bearer {stale}"))
        .header("content-type", "application/json");
    let request = request.body(http_body_util::Full::<bytes::Bytes>::from(review)).unwrap();
    let response = tower::ServiceExt::oneshot(site.admin.server.clone(), request).await.unwrap();
    let notes = &response.extensions().get::<AuditAnnotations>().unwrap().0;
    assert!(
        notes["authentication.k8s.io/stale-token"]
            .starts_with("subject: system:serviceaccount:default:default, seconds")
    );
}

#[tokio::test]
async fn a_review_says_for_whom_a_token_is() {
    let site = Site::start(Authentication::default()).await;
    let token = site.token(json!({"audiences": ["a", "b"]})).await;
    let review = async |audiences: &[&str]| reviewed(&site.admin.server, &token, audiences).await;
    let known = review(&["x", "b"]).await;
    assert_eq!((&known["authenticated"], &known["audiences"]), (&json!(true), &json!(["b"])));
    for audiences in [&["x"][..], &[]] {
        let refused = review(audiences).await;
        assert_eq!(refused.get("authenticated"), None);
        assert_eq!(refused["error"], "the token's audiences do not match the requested audiences");
    }
    let account = site.admin.get(&format!("{ACCOUNTS}/default")).await.ok();
    for (uid, code) in [(account["metadata"]["uid"].clone(), 201), (json!("other"), 409)] {
        let request = json!({"metadata": {"uid": uid}, "spec": {}});
        assert_eq!(site.admin.post(&format!("{ACCOUNTS}/default/token"), request).await.code, code);
    }
}

#[tokio::test]
async fn the_use_of_a_token_in_a_secret_is_noted() {
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair};
    let (Site { admin, key }, random) =
        (Site::start(Authentication::default()).await, ring::rand::SystemRandom::new());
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
