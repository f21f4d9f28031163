//! Forwards a request to a kubelet, and relays the connection if both sides upgrade it.

use bytes::Bytes;
use http::header::{
    AUTHORIZATION, CONNECTION, CONTENT_TYPE, COOKIE, HOST, HeaderMap, HeaderName, HeaderValue,
    PROXY_AUTHORIZATION,
};
use http::uri::PathAndQuery;
use http::{Request, Response, StatusCode, Uri};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;

use super::upgrade::ProtocolUpgrade;
use super::{Connection, NodeAddress, NodeConnector, NodeError, Target, tunnel};
use crate::net::outbound::http1_builder;
use crate::net::tenant_memory::Reservation;

/// The streaming body of a kubelet's response.
pub(crate) type NodeBody = UnsyncBoxBody<Bytes, hyper::Error>;

/// A request extension for a kubelet that declares `ExtendWebSocketsToKubelet`, and so unwraps tunneled SPDY itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KubeletAcceptsWebSockets;

/// The client's side of an upgrade, and the memory that is reserved for as long as it is relayed.
pub(super) struct ClientUpgrade {
    connection: OnUpgrade,
    reservation: Option<Reservation>,
}

impl ClientUpgrade {
    pub(super) fn take<B>(request: &mut Request<B>) -> Self {
        Self { reservation: request.extensions_mut().remove(), connection: hyper::upgrade::on(request) }
    }
}

/// Proxies `request` to `path` (path and query) on the kubelet at `node`, and returns the response. The
/// caller must have authorized the request; its credentials are not forwarded. See [the module's
/// documentation](super) for upgrades and redirects.
///
/// # Errors
/// Returns [`NodeError`] if the requested upgrade is unsupported, or the kubelet is unreachable, does not
/// respond, or sends a response that must not be forwarded.
pub async fn forward<B>(
    connector: &dyn NodeConnector,
    node: &NodeAddress,
    path: &str,
    mut request: Request<B>,
) -> Result<Response<NodeBody>, NodeError>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let mut upgrade = ProtocolUpgrade::from_request(&request)?;
    if request.extensions().get::<KubeletAcceptsWebSockets>().is_some() {
        upgrade = upgrade.map(ProtocolUpgrade::without_tunnel);
    }
    let client = ClientUpgrade::take(&mut request);
    let path: PathAndQuery = path.parse().map_err(|_| NodeError::Path { path: path.into() })?;

    let connection = connector
        .connect(Target::Kubelet { node: node.clone(), verify: true })
        .await
        .map_err(|source| NodeError::Unreachable { node: node.clone(), source })?;
    let response = send(connection, node, kubelet_request(request, path, node, upgrade.as_ref())).await?;
    if let Some(upgrade) = upgrade {
        return upgrade_response(response, upgrade, client, node);
    }

    // A kubelet has no legitimate reason to redirect, or to switch protocols unasked.
    let status = response.status();
    if status.is_informational() || status.is_redirection() {
        return Err(NodeError::Answer { node: node.clone(), status });
    }
    Ok(response.map(BodyExt::boxed_unsync))
}

/// Handles a backend's response to an upgrade request. Only a switch to the requested protocol or an error status is
/// passed on to the client.
pub(super) fn upgrade_response(
    response: Response<Incoming>,
    upgrade: ProtocolUpgrade,
    client: ClientUpgrade,
    backend: &NodeAddress,
) -> Result<Response<NodeBody>, NodeError> {
    let status = response.status();
    if status.as_u16() >= 400 {
        return Ok(rejected_upgrade_response(response));
    }
    if status == StatusCode::SWITCHING_PROTOCOLS
        && let Some(switching) = complete_upgrade(response, upgrade, client)
    {
        return Ok(switching);
    }
    Err(NodeError::Answer { node: backend.clone(), status })
}

/// Sends one HTTP/1.1 request over a dedicated connection.
pub(super) async fn send<B>(
    connection: Box<dyn Connection>,
    node: &NodeAddress,
    request: Request<B>,
) -> Result<Response<Incoming>, NodeError>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let broken = |source| NodeError::Broken { node: node.clone(), source };
    let (mut sender, driver) = http1_builder().handshake(TokioIo::new(connection)).await.map_err(broken)?;
    tokio::spawn(driver.with_upgrades());
    sender.send_request(request).await.map_err(broken)
}

fn kubelet_request<B>(
    request: Request<B>,
    path: PathAndQuery,
    node: &NodeAddress,
    upgrade: Option<&ProtocolUpgrade>,
) -> Request<B> {
    let (mut parts, body) = request.into_parts();
    strip_identity_headers(&mut parts.headers);
    kube_shared_telemetry::trace::Span::current().inject(&mut parts.headers);
    for name in [COOKIE, CONNECTION] {
        parts.headers.remove(name);
    }
    if let Some(upgrade) = upgrade {
        upgrade.prepare(&mut parts);
    }
    if let Ok(host) = HeaderValue::from_str(&node.to_string()) {
        parts.headers.insert(HOST, host);
    }
    parts.version = http::Version::HTTP_11;
    parts.uri = Uri::from(path);
    // Clears the request's extensions, so that the incoming connection's upgrade handle is not mistaken for
    // the outgoing one's.
    parts.extensions = http::Extensions::new();
    Request::from_parts(parts, body)
}

/// Removes the authorization, front proxy and impersonation headers, which are meant only for this server.
pub(crate) fn strip_identity_headers(headers: &mut HeaderMap) {
    let private: Vec<_> = headers.keys().filter(|name| is_identity_header(name)).cloned().collect();
    for name in private.iter().chain(&[AUTHORIZATION, PROXY_AUTHORIZATION]) {
        headers.remove(name);
    }
}

fn is_identity_header(name: &HeaderName) -> bool {
    name.as_str().starts_with("x-remote-") || name.as_str().starts_with("impersonate-")
}

/// Relays between the two connections once both have switched protocols, and returns the 101 response for the
/// client. Returns `None` if the kubelet switched to a protocol other than the requested one.
fn complete_upgrade(
    mut response: Response<Incoming>,
    upgrade: ProtocolUpgrade,
    client: ClientUpgrade,
) -> Option<Response<NodeBody>> {
    let switching = upgrade.switching_response(response.headers())?;
    let backend = hyper::upgrade::on(&mut response);
    tokio::spawn(async move {
        let _reservation = client.reservation;
        let (client, backend) = match tokio::try_join!(client.connection, backend) {
            Ok(both) => both,
            Err(error) => return tracing::debug!(%error, "connection upgrade failed"),
        };
        if let ProtocolUpgrade::Tunnel(_) = upgrade {
            return tunnel::relay_websocket(client, backend).await;
        }
        let copied = super::relay::relay(TokioIo::new(client), TokioIo::new(backend)).await;
        if let Err(error) = copied {
            tracing::debug!(%error, "failed to relay upgraded connection");
        }
    });
    Some(switching.map(|()| Empty::new().map_err(|never| match never {}).boxed_unsync()))
}

/// Builds the response for an upgrade that the kubelet rejected. Keeps only its status, body and content
/// type, and closes the connection.
fn rejected_upgrade_response(response: Response<Incoming>) -> Response<NodeBody> {
    let (mut parts, body) = response.into_parts();
    let content_type = parts.headers.remove(CONTENT_TYPE);
    parts.headers.clear();
    if let Some(content_type) = content_type {
        parts.headers.insert(CONTENT_TYPE, content_type);
    }
    parts.headers.insert(CONNECTION, HeaderValue::from_static("close"));
    Response::from_parts(parts, body.boxed_unsync())
}
