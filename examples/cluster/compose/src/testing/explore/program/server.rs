//! Serves the proxy to a program over TLS.

use std::convert::Infallible;
use std::net::Ipv4Addr;

use futures::FutureExt;
use http::header::{ACCEPT, ACCEPT_ENCODING, AUTHORIZATION, HeaderMap};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use kube::Client;
use kube_api::Body;
use kube_api::pki::{Subject, kubeconfig};
use kube_api::serve::{ClientCertificate, ServeConfig, serve, tls_config};
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::workspace::Workspace;
use crate::Failure;
use crate::clients::status_response;
use crate::testing::explore::proxy::Proxy;
use crate::testing::explore::watch::chunks;

/// Larger than the API server's own limit, so that it gives the usual answer.
const MAX_BODY_BYTES: usize = 8 << 20;
const BINARY_TYPES: [&str; 3] =
    ["application/vnd.kubernetes.protobuf", "application/cbor-seq", "application/cbor"];

/// Serves `client` on a free port until the guard is dropped, and writes the operator's kubeconfig.
pub(super) async fn listen(
    workspace: &Workspace,
    proxy: &Proxy,
    client: Client,
) -> Result<DropGuard, Failure> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let url = format!("https://{}", listener.local_addr()?);
    let ca = workspace.pki.ca_pem();

    // A subject holds one group, and the API server adds `system:authenticated` itself.
    let mut subject = Subject::new(&proxy.user.name);
    if let Some(group) = proxy.user.groups.iter().find(|group| *group != "system:authenticated") {
        subject = subject.organization(group);
    }
    let identity = workspace.pki.client("operator", &subject)?;
    std::fs::write(workspace.kubeconfig(), kubeconfig(&url, ca, &identity, "operator"))?;

    let shutdown = CancellationToken::new();
    let upstream = proxy.upstream.clone();
    let service = tower::service_fn(move |request| {
        respond(client.clone(), upstream.clone(), request).map(Ok::<_, Infallible>)
    });
    let tls = tls_config(&workspace.serving, ca)?;
    tokio::spawn(serve(listener, tls, service, ServeConfig::default(), shutdown.clone()));
    Ok(shutdown.drop_guard())
}

async fn respond(client: Client, upstream: Client, request: Request<Incoming>) -> Response<Body> {
    let (mut head, body) = request.into_parts();
    if !is_authenticated(&upstream, &head).await {
        return status_response(StatusCode::UNAUTHORIZED, "Unauthorized", "Unauthorized");
    }

    let Ok(body) = Limited::new(body, MAX_BODY_BYTES).collect().await else {
        return status_response(StatusCode::BAD_REQUEST, "BadRequest", "the body is incomplete or too large");
    };

    accept_json(&mut head.headers);
    match client.send(Request::from_parts(head, body.to_bytes().into())).await {
        Ok(response) => response.map(|body| Body::stream(chunks(body))),
        // This loses one response. Closing an HTTP/2 connection would also break every watch.
        Err(_) => {
            status_response(StatusCode::GATEWAY_TIMEOUT, "Timeout", "the request may still be processed")
        }
    }
}

/// Keeps other local processes from using up the perturbation. A token is valid if it gives access to discovery.
async fn is_authenticated(upstream: &Client, head: &Parts) -> bool {
    if head.extensions.get::<ClientCertificate>().is_some() {
        return true;
    }

    let Some(token) = head.headers.get(AUTHORIZATION) else { return false };
    let request = Request::get("/api").header(AUTHORIZATION, token).body(kube::client::Body::empty());
    let Ok(request) = request else { return false };
    upstream.send(request).await.is_ok_and(|response| response.status().is_success())
}

/// Asks for plain JSON, which the proxy can read. client-go decodes a response by its `Content-Type`, whatever
/// it asked for. Request bodies stay as they are.
fn accept_json(headers: &mut HeaderMap) {
    headers.remove(ACCEPT_ENCODING);

    let Some(accept) = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()) else { return };
    let mut accept = accept.to_owned();
    for binary in BINARY_TYPES {
        accept = accept.replace(binary, "application/json");
    }
    if let Ok(accept) = accept.try_into() {
        headers.insert(ACCEPT, accept);
    }
}
