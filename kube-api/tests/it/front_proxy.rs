//! Request-header (front proxy) authentication, over TLS on loopback.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::TokioIo;
use kube_api::auth::RequestHeaders;
use kube_api::pki::{Identity, Pki, Subject};
use kube_api::serve::{FrontProxies, ServeConfig, TlsError, serve};
use kube_api::{ApiServer, Clock, User};
use kube_store::MemoryStore;
use rustls::pki_types::ServerName;
use serde_json::{Value, json};
use test_support::Deadline;
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use crate::raw::AdminFixture;
use crate::unread::connector;

/// Sends `X-Remote-User: ann` and returns the authenticated username, or the status code of the error.
async fn authenticated_user(address: SocketAddr, ca: &str, client: Option<&Identity>) -> Result<String, u16> {
    let name = ServerName::try_from("localhost").unwrap();
    let stream = TcpStream::connect(address).await.unwrap();
    let stream = connector(ca, client, b"http/1.1").connect(name, stream).await.unwrap();
    let (mut sender, driver) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(driver);
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}).to_string();
    let request =
        Request::post("/apis/authentication.k8s.io/v1/selfsubjectreviews").header("host", "localhost");
    let request = request.header("content-type", "application/json").header("x-remote-user", "ann");
    let response = sender.send_request(request.body(Full::<Bytes>::from(review)).unwrap()).await.unwrap();
    let status = response.status();
    let body = response.into_body().collect().await.unwrap().to_bytes();
    let body: Value = serde_json::from_slice(&body).unwrap();
    if !status.is_success() {
        return Err(status.as_u16());
    }
    Ok(body["status"]["userInfo"]["username"].as_str().unwrap().to_owned())
}

#[tokio::test]
async fn security_only_front_proxies_may_set_identity_headers() {
    let dir = tempfile::tempdir().unwrap();
    let open = |name: &str| Pki::open(dir.path().join(name), Clock::system().now()).unwrap();
    let pki = open("cluster");
    let front = open("front");
    let same = FrontProxies::new(pki.ca_pem(), pki.ca_pem());
    assert!(matches!(same, Err(TlsError::SharedAuthority)));
    let proxies = FrontProxies::new(front.ca_pem(), pki.ca_pem()).unwrap();
    let mut headers = RequestHeaders::default();
    headers.allowed_names.push("front-proxy-client".to_owned());
    let builder = ApiServer::builder(Arc::new(MemoryStore::new())).client_authority(pki.ca_pem());
    let server = builder.front_proxies(&proxies, headers).build().await.unwrap();
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let tls = proxies.tls_config(&pki.server("s", "s", &["localhost"], &[]).unwrap()).unwrap();
    let mut config = ServeConfig::default();
    config.front_proxies = Some(proxies);
    let stop = CancellationToken::new();
    tokio::spawn(serve(listener, tls, server.clone(), config, stop.clone()));
    let client = |pki: &Pki, name: &str| pki.client(name, &Subject::new(name)).unwrap();
    for (client, expected) in [
        (Some(client(&front, "front-proxy-client")), Ok("ann".to_owned())),
        (Some(client(&front, "bob")), Err(401)),
        (Some(client(&pki, "front-proxy-client")), Ok("front-proxy-client".to_owned())),
    ] {
        assert_eq!(authenticated_user(address, pki.ca_pem(), client.as_ref()).await, expected, "{client:?}");
    }
    assert_ne!(authenticated_user(address, pki.ca_pem(), None).await, Ok("ann".to_owned()));
    let admin = AdminFixture { service: server.as_user(User::admin()), server };
    let path = "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let deadline = Deadline::start();
    while admin.get(path).await.code != 200 {
        deadline.sleep(Duration::from_millis(5)).await;
    }
    let data = admin.get(path).await.ok()["data"].clone();
    assert_eq!(
        (&data["client-ca-file"], &data["requestheader-client-ca-file"]),
        (&json!(pki.ca_pem()), &json!(front.ca_pem()))
    );
    assert_eq!(data["requestheader-allowed-names"], r#"["front-proxy-client"]"#);
    stop.cancel();
}
