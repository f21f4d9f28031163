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

use super::upgrade::Upgrade;
use super::{Connection, NodeAddress, NodeConnector, NodeError, tunnel};

/// A kubelet's response as it arrives.
pub type NodeBody = UnsyncBoxBody<Bytes, hyper::Error>;

/// Hands `request` on to the kubelet at `node` as `path` (path and query) and returns its response. The caller has authorized the request;
/// what authenticated it is not passed on. See [the module's documentation](super) for upgrades and redirects.
///
/// # Errors
/// [`NodeError`] if the request is for an upgrade that can't be had, the kubelet can't be reached, gives no response or one that must not be
/// passed on.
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
    let upgrade = Upgrade::of(&request).map_err(|why| NodeError::Upgrade { why })?;
    let client = hyper::upgrade::on(&mut request);
    let path: PathAndQuery = path.parse().map_err(|_| NodeError::Path { path: path.into() })?;
    let connection = connector
        .connect(node)
        .await
        .map_err(|source| NodeError::Unreachable { node: node.clone(), source })?;
    let answer = send(connection, node, outgoing(request, path, node, upgrade.as_ref())).await?;
    let refused = |status| NodeError::Answer { node: node.clone(), status };
    match (answer.status(), upgrade) {
        (status @ StatusCode::SWITCHING_PROTOCOLS, Some(upgrade)) => {
            joined(answer, upgrade, client).ok_or_else(|| refused(status))
        }
        (status, _) if status.is_informational() || status.is_redirection() => Err(refused(status)),
        (status, Some(_)) if status.is_success() => Err(refused(status)),
        (_, Some(_)) => Ok(explained(answer)),
        (_, None) => Ok(answer.map(BodyExt::boxed_unsync)),
    }
}

/// Sends a request over a connection of its own.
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
    let (mut sender, driver) =
        hyper::client::conn::http1::handshake(TokioIo::new(connection)).await.map_err(broken)?;
    tokio::spawn(driver.with_upgrades());
    sender.send_request(request).await.map_err(broken)
}

fn outgoing<B>(
    request: Request<B>,
    path: PathAndQuery,
    node: &NodeAddress,
    upgrade: Option<&Upgrade>,
) -> Request<B> {
    let (mut parts, body) = request.into_parts();
    drop_identity(&mut parts.headers);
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
    // The incoming connection's upgrade must not be taken for the outgoing one's.
    parts.extensions = http::Extensions::new();
    Request::from_parts(parts, body)
}

/// Takes out what says who asks: that is between the caller and this server.
pub(crate) fn drop_identity(headers: &mut HeaderMap) {
    let identity = |name: &HeaderName| {
        name.as_str().starts_with("x-remote-") || name.as_str().starts_with("impersonate-")
    };
    let private: Vec<_> = headers.keys().filter(|name| identity(name)).cloned().collect();
    for name in private.iter().chain(&[AUTHORIZATION, PROXY_AUTHORIZATION]) {
        headers.remove(name);
    }
}

/// Joins both connections once each side has switched protocols, and returns the 101 that makes the client's switch; `None` if the agent
/// has switched to something else than was asked.
pub(super) fn joined(
    mut answer: Response<Incoming>,
    upgrade: Upgrade,
    client: OnUpgrade,
) -> Option<Response<NodeBody>> {
    let agreed = upgrade.agreed(answer.headers())?;
    let agent = hyper::upgrade::on(&mut answer);
    tokio::spawn(async move {
        let (client, agent) = match tokio::try_join!(client, agent) {
            Ok(both) => both,
            Err(error) => return tracing::debug!(%error, "connection upgrade failed"),
        };
        if let Upgrade::Tunnel(_) = upgrade {
            return tunnel::carry(client, agent).await;
        }
        let copied = super::relay::relay(TokioIo::new(client), TokioIo::new(agent)).await;
        if let Err(error) = copied {
            tracing::debug!(%error, "failed to relay upgraded connection");
        }
    });
    Some(agreed.map(|()| Empty::new().map_err(|never| match never {}).boxed_unsync()))
}

/// Why the agent refuses an upgrade: its words and nothing else, and the connection closed behind them.
pub(super) fn explained(answer: Response<Incoming>) -> Response<NodeBody> {
    let (mut parts, body) = answer.into_parts();
    let kind = parts.headers.remove(CONTENT_TYPE);
    parts.headers.clear();
    kind.map(|kind| parts.headers.insert(CONTENT_TYPE, kind));
    parts.headers.insert(CONNECTION, HeaderValue::from_static("close"));
    Response::from_parts(parts, body.boxed_unsync())
}
