//! Tests for registry authentication, redirects and TLS.

use std::sync::Arc;

use super::*;
use server::InjectedFault;

fn basic_auth(name: &str, password: &str) -> RegistryAuth {
    RegistryAuth { username: name.to_owned(), password: password.to_owned(), ..RegistryAuth::default() }
}

/// Makes the registry require a bearer token issued by its own token service.
fn require_bearer_token(server: &FakeRegistry, token_response: &Value) {
    let port = server.port;
    let challenge = format!(r#"Bearer realm="http://127.0.0.1:{port}/token?a=b",service="my registry""#);
    server.require_auth("Bearer secret", &challenge);
    server.add_file("/token", token_response.to_string().as_bytes());
}

#[tokio::test]
async fn bearer_token_is_fetched_once_and_reused() {
    for token_response in [json!({"token": "secret"}), json!({"access_token": "secret", "expires_in": 300})] {
        let server = registry().await;
        let client = client();
        require_bearer_token(&server, &token_response);
        let reference = demo_reference(&server, ":v1");
        for _ in 0..2 {
            assert_eq!(pull(&client, &reference, None).await.unwrap().1.len(), 2);
        }
        let tokens = server.requests_to("/token");
        assert_eq!(tokens.len(), 1, "{tokens:?}");
        assert_eq!(tokens[0].path, "/token?a=b&scope=repository%3Ademo%3Apull&service=my%20registry");
        assert_eq!(tokens[0].authorization, None);
        let refused = server.requests().iter().filter(|request| request.authorization.is_none()).count();
        assert_eq!(refused, 2, "the first request and the token's: all others carry it");
    }
}

#[tokio::test]
async fn token_request_uses_scope_from_challenge() {
    let server = registry().await;
    require_bearer_token(&server, &json!({"token": "secret"}));
    let challenge = format!(r#"Bearer realm="http://localhost:{}/token",scope="a:b:pull,push""#, server.port);
    server.require_auth("Bearer secret", &challenge);
    pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap();
    assert_eq!(
        server.requests_to("/token")[0].path,
        "/token?scope=a%3Ab%3Apull%2Cpush&scope=repository%3Ademo%3Apull"
    );
}

#[tokio::test]
async fn bearer_auth_sends_password_only_to_token_service() {
    let server = registry().await;
    let client = client();
    require_bearer_token(&server, &json!({"token": "secret"}));
    let reference = demo_reference(&server, ":v1");
    let credentials = basic_auth("me", "pass:word");
    pull(&client, &reference, Some(&credentials)).await.unwrap();
    let basic = "Basic bWU6cGFzczp3b3Jk";
    assert_eq!(server.requests_to("/token")[0].authorization.as_deref(), Some(basic));
    assert!(server.requests_to("/v2/").iter().all(|request| request.authorization.as_deref() != Some(basic)));
    // A pull with other credentials does not reuse the cached token.
    pull(&client, &reference, None).await.unwrap();
    assert_eq!(server.requests_to("/token").len(), 2);
}

#[tokio::test]
async fn identity_token_is_exchanged_for_access_token() {
    let server = registry().await;
    require_bearer_token(&server, &json!({"access_token": "secret"}));
    let auth = RegistryAuth { identity_token: "i/d=".to_owned(), ..RegistryAuth::default() };
    pull(&client(), &demo_reference(&server, ":v1"), Some(&auth)).await.unwrap();
    let [request] = &server.requests_to("/token")[..] else { panic!("asked once") };
    assert_eq!((request.method.as_str(), request.path.as_str()), ("POST", "/token?a=b"));
    let expected = "scope=repository%3Ademo%3Apull&service=my%20registry&grant_type=refresh_token&client_id=kube-node&refresh_token=i%2Fd%3D";
    assert_eq!(request.body, expected);
}

#[tokio::test]
async fn rejected_bearer_token_is_refreshed() {
    let server = registry().await;
    let client = client();
    require_bearer_token(&server, &json!({"token": "secret"}));
    let reference = demo_reference(&server, ":v1");
    pull(&client, &reference, None).await.unwrap();
    let challenge = format!(r#"Bearer realm="http://127.0.0.1:{}/token""#, server.port);
    server.require_auth("Bearer other", &challenge);
    server.add_file("/token", json!({"token": "other"}).to_string().as_bytes());
    pull(&client, &reference, None).await.unwrap();
    assert_eq!(server.requests_to("/token").len(), 2);
}

#[tokio::test]
async fn expired_bearer_token_is_not_reused() {
    let server = registry().await;
    let client = client();
    require_bearer_token(&server, &json!({"token": "secret", "expires_in": 0}));
    let reference = demo_reference(&server, ":v1");
    client.sources(&reference, None).await.unwrap().resolve().await.unwrap();
    client.sources(&reference, None).await.unwrap().resolve().await.unwrap();
    assert_eq!(server.requests_to("/token").len(), 2);
}

#[tokio::test]
async fn basic_auth_challenge_is_answered_with_password() {
    let server = registry().await;
    let client = client();
    server.require_auth("Basic bWU6cHc=", r#"Basic realm="here""#);
    let reference = demo_reference(&server, ":v1");
    pull(&client, &reference, Some(&basic_auth("me", "pw"))).await.unwrap();
    let refused = server.requests().iter().filter(|request| request.authorization.is_none()).count();
    assert_eq!(refused, 1, "it is sent along from then on");
    for auth in [None, Some(basic_auth("me", "wrong"))] {
        let fault = pull(&client, &reference, auth.as_ref()).await.unwrap_err();
        assert!(matches!(fault, RegistryError::Denied(_)), "{fault:?}");
    }
}

#[tokio::test]
async fn registry_token_is_sent_directly() {
    let server = registry().await;
    require_bearer_token(&server, &json!({"token": "other"}));
    let mut auth = RegistryAuth { registry_token: "secret".to_owned(), ..RegistryAuth::default() };
    pull(&client(), &demo_reference(&server, ":v1"), Some(&auth)).await.unwrap();
    auth.registry_token = "stale".to_owned();
    assert!(matches!(
        pull(&client(), &demo_reference(&server, ":v1"), Some(&auth)).await,
        Err(RegistryError::Denied(_))
    ));
    assert_eq!(server.requests_to("/token").len(), 0);
}

#[tokio::test]
async fn denied_pull_reports_registry_message() {
    let server = registry().await;
    let challenge =
        format!(r#"Bearer realm="http://127.0.0.1:{}/token",error="insufficient_scope""#, server.port);
    server.require_auth("Bearer nobody has this", &challenge);
    server.add_file("/token", br#"{"token":"secret"}"#);
    let denied = "failed to pull and unpack image \"docker.io/library/x:y\": failed to resolve reference \"docker.io/library/x:y\": \
        pull access denied, repository does not exist or may require authorization: server message: ";
    let found = error_message(pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap_err());
    assert_eq!(found, format!("{denied}insufficient_scope: authorization failed"));
    let no_token = InjectedFault::Respond(401, Vec::new(), String::new());
    server.inject_faults("/token", [no_token.clone(), no_token]);
    let found = error_message(
        pull(&client(), &demo_reference(&server, ":v1"), Some(&basic_auth("me", "wrong"))).await.unwrap_err(),
    );
    assert!(found.starts_with(denied) && found.contains("failed to fetch oauth token"), "{found}");
    let forbidden = InjectedFault::Respond(
        403,
        Vec::new(),
        r#"{"errors":[{"code":"DENIED","message":"go away"}]}"#.into(),
    );
    let open = registry().await;
    open.inject_faults("/v2/demo/manifests/v1", [forbidden]);
    let found = error_message(pull(&client(), &demo_reference(&open, ":v1"), None).await.unwrap_err());
    assert_eq!(found, format!("{denied}denied: go away"));
}

#[tokio::test]
async fn cross_origin_redirect_drops_authorization_header() {
    let server = registry().await;
    let storage = FakeRegistry::start().await;
    require_bearer_token(&server, &json!({"token": "secret"}));
    storage.add_file("/stored", b"layer");
    let path = format!("/v2/demo/blobs/{}", digest(b"layer"));
    let to = |url: String| InjectedFault::Respond(307, vec![("location", url)], String::new());
    server.inject_faults(&path, [to(format!("http://localhost:{}/stored?signature=1", storage.port))]);
    let (_, blobs) = pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap();
    assert_eq!(blobs[1], b"layer");
    let [request] = &storage.requests()[..] else { panic!("asked once") };
    assert_eq!((request.authorization.as_deref(), request.path.as_str()), (None, "/stored?signature=1"));
    // A same-origin redirect keeps the `Authorization` header.
    server.inject_faults(&path, [to(format!("{path}?again"))]);
    pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap();
    let again = server.requests_to(&format!("{path}?again"));
    assert_eq!(again[0].authorization.as_deref(), Some("Bearer secret"));
    // Credentials stay dropped after a redirect back to the registry, and a challenge after a cross-origin
    // redirect is not answered.
    server.inject_faults(&path, [to(format!("http://localhost:{}/back", storage.port))]);
    storage.inject_faults("/back", [to(format!("http://127.0.0.1:{}{path}?back", server.port))]);
    let back = pull(&client(), &demo_reference(&server, ":v1"), None).await;
    assert!(matches!(back, Err(RegistryError::Denied(_))), "{back:?}");
    assert_eq!(server.requests_to(&format!("{path}?back"))[0].authorization, None);
}

#[tokio::test]
async fn redirects_are_limited_and_unsafe_targets_rejected() {
    let server = registry().await;
    let path = "/v2/demo/manifests/v1";
    let again = || InjectedFault::Respond(302, vec![("location", path.to_owned())], String::new());
    server.inject_faults(path, std::iter::repeat_with(again).take(10));
    pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap();
    server.inject_faults(path, std::iter::repeat_with(again).take(11));
    let found = error_message(pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap_err());
    assert!(found.contains("stopped after 10 redirects"), "{found}");
    server.inject_faults(
        path,
        [InjectedFault::Respond(302, vec![("location", "http://registry.example/".into())], String::new())],
    );
    let found = error_message(pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap_err());
    assert!(found.contains("not safe"), "{found}");
}

#[tokio::test]
async fn remote_registry_requires_verified_tls() {
    let key = rcgen::generate_simple_self_signed(["127.0.0.2".to_owned()]).unwrap();
    let der = key.cert.der().clone();
    let secret = rustls::pki_types::PrivateKeyDer::Pkcs8(key.signing_key.serialize_der().into());
    let provider = Arc::new(kube_shared_transport::crypto_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![der], secret)
        .unwrap();
    let server = FakeRegistry::listen("127.0.0.2", Some(Arc::new(config).into())).await;
    server.add_blob(b"config");
    server.add_blob(b"layer");
    server.add_manifest("v1", &manifest(b"config", b"layer"));
    let reference = ImageReference::parse(&format!("127.0.0.2:{}/demo:v1", server.port)).unwrap();
    let (trusting, _files) =
        client_with_config("configs: {'*': {tls: {ca_file: ca}}}", &[("ca", &key.cert.pem())]);
    assert_eq!(pull(&trusting, &reference, None).await.unwrap().1, [b"config".to_vec(), b"layer".to_vec()]);
    let away =
        InjectedFault::Respond(307, vec![("location", "http://localhost:1/".to_owned())], String::new());
    server.inject_faults("/v2/demo/manifests/v1", [away]);
    let found = error_message(pull(&trusting, &reference, None).await.unwrap_err());
    assert!(found.contains("not safe"), "what began with TLS goes on with it: {found}");
    server.require_auth("x", r#"Bearer realm="http://127.0.0.1:1/token""#);
    let found = error_message(pull(&trusting, &reference, None).await.unwrap_err());
    assert!(found.contains("is not safe"), "tokens too: {found}");
    let error = pull(&client(), &reference, None).await.unwrap_err().into_pull_error("x");
    assert!(matches!(&error, Error::Unavailable { .. }), "{error}");
    assert!(error.to_string().contains("invalid peer certificate"), "{error}");
}

#[tokio::test]
async fn redirect_to_another_registry_uses_an_anonymous_token() {
    let vanity = FakeRegistry::start().await;
    let server = registry().await;
    require_bearer_token(&server, &json!({"token": "secret"}));
    for target in [
        "manifests/v1".to_owned(),
        format!("blobs/{}", digest(b"config")),
        format!("blobs/{}", digest(b"layer")),
    ] {
        let location = format!("http://127.0.0.1:{}/v2/demo/{target}", server.port);
        let redirect = InjectedFault::Respond(307, vec![("location", location)], String::new());
        vanity.inject_faults(&format!("/v2/demo/{target}"), [redirect]);
    }
    let pulled = pull(&client(), &demo_reference(&vanity, ":v1"), Some(&basic_auth("me", "pw"))).await;
    assert_eq!(pulled.unwrap().1[1], b"layer");
    let [request] = &server.requests_to("/token")[..] else { panic!("asked once") };
    assert_eq!(request.authorization, None);
    assert!(vanity.requests().iter().all(|request| request.authorization.is_none()));
}

#[tokio::test]
async fn token_request_has_one_parameter_per_scope() {
    let server = registry().await;
    require_bearer_token(&server, &json!({"token": "secret"}));
    server.require_auth(
        "Bearer secret",
        &format!(r#"Bearer realm="http://127.0.0.1:{}/token",scope="a b""#, server.port),
    );
    pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap();
    assert_eq!(server.requests_to("/token")[0].path, "/token?scope=a&scope=b&scope=repository%3Ademo%3Apull");
}

#[tokio::test]
async fn password_is_posted_if_token_service_refuses_get() {
    let server = registry().await;
    require_bearer_token(&server, &json!({"access_token": "secret"}));
    server.inject_faults("/token", [InjectedFault::Respond(405, Vec::new(), String::new())]);

    pull(&client(), &demo_reference(&server, ":v1"), Some(&basic_auth("me", "a:b"))).await.unwrap();
    let form = &server.requests_to("/token")[1].body;
    assert!(
        form.ends_with("pull&grant_type=password&client_id=kube-node&username=me&password=a%3Ab"),
        "{form}"
    );
}

#[tokio::test]
async fn registry_response_may_have_many_headers() {
    let server = registry().await;
    require_bearer_token(&server, &json!({}));
    let headers = vec![("x-trace", "a".to_owned()); 200];
    server.inject_faults(
        "/token",
        [InjectedFault::Respond(200, headers, json!({"token": "secret"}).to_string())],
    );

    pull(&client(), &demo_reference(&server, ":v1"), None).await.unwrap();
}
