//! Tests for `registries.yaml` mirrors, TLS and proxies.

use std::sync::Arc;

use kube_shared_transport::Proxies;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;

use super::*;
use server::InjectedFault;

#[tokio::test]
async fn mirrors_are_tried_in_order_with_own_credentials() {
    let empty = FakeRegistry::start().await;
    let mirror = registry().await;
    let origin = registry().await;
    mirror.require_auth("Basic bWU6cHc=", "Basic realm=x");
    let reference = demo_reference(&origin, ":v1");
    let first = empty.port;
    let second = mirror.port;
    let (client, dir) = client_with_config(
        &format!(
            "mirrors: {{'*': {{endpoint: ['http://localhost:{first}', 'http://localhost:{second}']}}}}\n\
             configs: {{'localhost:{second}': {{auth: {{username: me, password: pw}}}}}}"
        ),
        &[],
    );
    let secret =
        RegistryAuth { username: "pod".into(), password: "secret".into(), ..RegistryAuth::default() };
    pull(&client, &reference, Some(&secret)).await.unwrap();
    assert_eq!(empty.requests()[0].path, format!("/v2/demo/manifests/v1?ns=127.0.0.1:{}", origin.port));
    assert_eq!((empty.requests().len(), origin.requests().len()), (1, 0));
    // A blob that a mirror lacks is fetched from the next endpoint.
    mirror.inject_faults(
        &format!("/v2/demo/blobs/{}", digest(b"layer")),
        [InjectedFault::Respond(404, Vec::new(), String::new())],
    );
    assert_eq!(pull(&client, &reference, None).await.unwrap().1[1], b"layer");
    assert_eq!(origin.requests().len(), 1);
    let found = error_message(pull(&client, &demo_reference(&origin, ":none"), None).await.unwrap_err());
    assert!(
        found.contains(&format!("localhost:{first}: not found; localhost:{second}: not found; 127.0.0.1")),
        "{found}"
    );
    // An invalid `registries.yaml` fails the pull rather than bypassing the mirrors.
    std::fs::write(dir.path().join("registries.yaml"), "mirror: {}").unwrap();
    let found = error_message(pull(&client, &reference, None).await.unwrap_err());
    assert!(found.contains("registries.yaml: ") && found.contains("unknown field `mirror`"), "{found}");
    std::fs::remove_file(dir.path().join("registries.yaml")).unwrap();
    pull(&client, &reference, None).await.unwrap();
}

/// Starts a localhost registry that requires client certificates and has a self-signed certificate like that
/// of `openssl req -x509`. Also returns the CA, certificate and key files.
async fn mtls_registry() -> (FakeRegistry, [(&'static str, String); 3]) {
    let key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let server_key = key();
    let client_key = key();
    let mut params = CertificateParams::new(["127.0.0.1".into()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let server_cert = params.self_signed(&server_key).unwrap();
    let client = CertificateParams::default().self_signed(&client_key).unwrap();
    let mut roots = rustls::RootCertStore::empty();
    let provider = Arc::new(kube_shared_transport::crypto_provider());
    roots.add(client.der().clone()).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build().unwrap(),
        )
        .with_single_cert(
            vec![server_cert.der().clone()],
            PrivateKeyDer::Pkcs8(server_key.serialize_der().into()),
        )
        .unwrap();
    let server = FakeRegistry::listen("127.0.0.1", Some(Arc::new(config).into())).await;
    server.add_blob(b"config");
    server.add_blob(b"layer");
    server.add_manifest("v1", &manifest(b"config", b"layer"));
    (server, [("ca", server_cert.pem()), ("cert", client.pem()), ("key", client_key.serialize_pem())])
}

#[tokio::test]
async fn localhost_registry_tls_is_detected_and_verified() {
    let (server, files) = mtls_registry().await;
    let files = files.each_ref().map(|(name, content)| (*name, content.as_str()));
    for (tls, expected) in [
        ("ca_file: ca, cert_file: cert, key_file: key", ""),
        ("insecure_skip_verify: true, cert_file: cert, key_file: key", ""),
        ("cert_file: cert, key_file: key", "UnknownIssuer"),
        ("ca_file: ca", "failed to do request"),
        ("ca_file: key", "key: no PEM certificate"),
        ("ca_file: missing", "missing: No such file"),
        ("cert_file: ca, key_file: key", "KeyMismatch"),
        ("cert_file: cert", "go together"),
    ] {
        let (client, _files) = client_with_config(
            &format!("configs: {{'127.0.0.1:{}': {{tls: {{{tls}}}}}}}", server.port),
            &files,
        );
        let found = pull(&client, &demo_reference(&server, ":v1"), None)
            .await
            .err()
            .map(error_message)
            .unwrap_or_default();
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{tls}: {found}");
    }
}

#[tokio::test]
async fn plain_http_uses_proxy_with_absolute_form_uri() {
    // The fake registry accepts any host, so it can act as the proxy.
    let proxy = registry().await;
    let (client, _files) = client_with_config("mirrors: {reg.test: {endpoint: ['http://reg.test']}}", &[]);
    let url = format!("127.0.0.1:{}", proxy.port);
    client.access.write().proxies =
        Proxies::from_variables(|name| (name == "HTTP_PROXY").then(|| url.clone()));
    pull(&client, &ImageReference::parse("reg.test/demo:v1").unwrap(), None).await.unwrap();
    assert_eq!(proxy.requests()[0].path, "http://reg.test/v2/demo/manifests/v1");
}
