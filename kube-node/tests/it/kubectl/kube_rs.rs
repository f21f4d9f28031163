use http::{Request, Response};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::client::Body;
use kube_api::{ApiServer, User};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tower::Service;

use super::cluster::SingleNodeCluster;
use super::with_timeout;

/// Sends a request over an in-memory connection that supports HTTP upgrades, like a connection to a remote server.
async fn send(api: ApiServer, request: Request<Body>) -> Result<Response<Incoming>, hyper::Error> {
    let (client_io, server_io) = tokio::io::duplex(64 << 10);
    let mut admin = api.as_user(User::admin());
    let service = tower::service_fn(move |request: Request<Incoming>| admin.call(request));
    let server = hyper::server::conn::http1::Builder::new()
        .serve_connection(TokioIo::new(server_io), TowerToHyperService::new(service))
        .with_upgrades();
    tokio::spawn(server);
    let (mut sender, driver) = hyper::client::conn::http1::handshake(TokioIo::new(client_io)).await?;
    tokio::spawn(driver.with_upgrades());
    sender.send_request(request).await
}

#[tokio::test(flavor = "multi_thread")]
async fn port_forward_works_with_kube_rs_client() {
    let Some(cluster) = SingleNodeCluster::start().await else { return };
    cluster.run_ok("run web --image=web").await;
    cluster.run_ok("wait --for=condition=Ready pod/web --timeout=50s").await;
    let api = cluster.api.clone();
    let service = tower::service_fn(move |request: Request<Body>| send(api.clone(), request));
    let pods: Api<Pod> = Api::namespaced(kube::Client::new(service, "default"), "default");
    let mut ports = pods.portforward("web", &[80, 81, 1]).await.unwrap();
    for port in [80, 81] {
        let mut stream = ports.take_stream(port).unwrap();
        stream.write_all(b"hello").await.unwrap();
        let mut echoed = [0; 5];
        with_timeout(stream.read_exact(&mut echoed)).await.unwrap();
        assert_eq!(&echoed, b"hello");
    }
    let refused = with_timeout(ports.take_error(1).unwrap()).await.unwrap();
    assert!(refused.ends_with("unable to do port forwarding: connection refused"), "{refused}");
    with_timeout(ports.join()).await.unwrap();
}
