//! `registries.yaml`, TLS and proxies.

use std::sync::Arc;

use kube_api_dial::Proxies;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;

use super::*;
use server::Trouble;

#[tokio::test]
async fn mirrors_are_asked_in_order_with_their_own_credentials() {
    let (empty, mirror, origin) = (Server::start().await, registry().await, registry().await);
    mirror.lock("Basic bWU6cHc=", "Basic realm=x");
    let (reference, first, second) = (demo(&origin, ":v1"), empty.port, mirror.port);
    let (client, folder) = configured(
        &format!(
            "mirrors: {{'*': {{endpoint: ['http://localhost:{first}', 'http://localhost:{second}']}}}}\n\
             configs: {{'localhost:{second}': {{auth: {{username: me, password: pw}}}}}}"
        ),
        &[],
    );
    let secret =
        RegistryAuth { username: "pod".into(), password: "secret".into(), ..RegistryAuth::default() };
    pull(&client, &reference, Some(&secret)).await.unwrap();
    assert_eq!(empty.seen()[0].path, format!("/v2/demo/manifests/v1?ns=127.0.0.1:{}", origin.port));
    assert_eq!((empty.seen().len(), origin.seen().len()), (1, 0));
    // What a mirror lacks of an image comes from the next place.
    mirror.trouble(
        &format!("/v2/demo/blobs/{}", digest(b"layer")),
        [Trouble::Answer(404, Vec::new(), String::new())],
    );
    assert_eq!(pull(&client, &reference, None).await.unwrap().1[1], b"layer");
    assert_eq!(origin.seen().len(), 1);
    let found = text(pull(&client, &demo(&origin, ":none"), None).await.unwrap_err());
    assert!(
        found.contains(&format!("localhost:{first}: not found; localhost:{second}: not found; 127.0.0.1")),
        "{found}"
    );
    // A file that has become invalid does not send pulls past the mirrors.
    std::fs::write(folder.path().join("registries.yaml"), "mirror: {}").unwrap();
    let found = text(pull(&client, &reference, None).await.unwrap_err());
    assert!(found.contains("registries.yaml: ") && found.contains("unknown field `mirror`"), "{found}");
    std::fs::remove_file(folder.path().join("registries.yaml")).unwrap();
    pull(&client, &reference, None).await.unwrap();
}

/// A registry on `localhost` with a certificate as `openssl req -x509` makes it, which wants one from its clients; the files for these.
async fn guarded() -> (Server, [(&'static str, String); 3]) {
    let key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let (server_key, client_key, mut params) =
        (key(), key(), CertificateParams::new(["127.0.0.1".into()]).unwrap());
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let (shown, client) = (
        params.self_signed(&server_key).unwrap(),
        CertificateParams::default().self_signed(&client_key).unwrap(),
    );
    let (mut roots, provider) =
        (rustls::RootCertStore::empty(), Arc::new(rustls::crypto::ring::default_provider()));
    roots.add(client.der().clone()).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(
            WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build().unwrap(),
        )
        .with_single_cert(vec![shown.der().clone()], PrivateKeyDer::Pkcs8(server_key.serialize_der().into()))
        .unwrap();
    let server = Server::listen("127.0.0.1", Some(Arc::new(config).into())).await;
    server.blob(b"config");
    server.blob(b"layer");
    server.manifest("v1", &manifest(b"config", b"layer"));
    (server, [("ca", shown.pem()), ("cert", client.pem()), ("key", client_key.serialize_pem())])
}

#[tokio::test]
async fn tls_on_this_machine_is_found_and_verified() {
    let (server, files) = guarded().await;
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
        let (client, _files) =
            configured(&format!("configs: {{'127.0.0.1:{}': {{tls: {{{tls}}}}}}}", server.port), &files);
        let found = pull(&client, &demo(&server, ":v1"), None).await.err().map(text).unwrap_or_default();
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{tls}: {found}");
    }
}

#[tokio::test]
async fn plain_http_goes_through_its_proxy_in_absolute_form() {
    // The test's server takes any host, as a proxy does.
    let proxy = registry().await;
    let (client, _files) = configured("mirrors: {reg.test: {endpoint: ['http://reg.test']}}", &[]);
    let url = format!("127.0.0.1:{}", proxy.port);
    client.access.write().proxies =
        Proxies::from_variables(|name| (name == "HTTP_PROXY").then(|| url.clone()));
    pull(&client, &Reference::parse("reg.test/demo:v1").unwrap(), None).await.unwrap();
    assert_eq!(proxy.seen()[0].path, "http://reg.test/v2/demo/manifests/v1");
}
