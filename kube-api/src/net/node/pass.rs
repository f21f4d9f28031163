use bytes::Bytes;
use http::header::{
    ACCEPT_ENCODING, CONNECTION, HOST, HeaderMap, HeaderName, HeaderValue, TE, TRAILER, TRANSFER_ENCODING,
    UPGRADE,
};
use http::{Request, Response, StatusCode, Uri};
use http_body_util::BodyExt;
use hyper::body::Incoming;

use super::forward::{drop_identity, explained, joined, send};
use super::upgrade::{Upgrade, words};
use super::{Connection, NodeAddress, NodeBody, NodeError};

/// What is between two neighbours, and nobody else's business.
const NEIGHBOURS: [HeaderName; 7] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
];
const FORWARDED: &str = "x-forwarded-";

/// Passes a request on to something that is no agent and listens at `place`, over a connection to it, as `path` (path and query), and
/// returns its answer. `uri` is what the client asked for. Redirects are answers as any other; the caller makes them lead back through here.
pub(crate) async fn pass<B>(
    connection: Box<dyn Connection>,
    place: &NodeAddress,
    path: &str,
    uri: &str,
    request: Request<B>,
) -> Result<Response<NodeBody>, NodeError>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let prepare = |headers: &mut HeaderMap| address(headers, uri);
    carry(place, path, request, prepare, |request| send(connection, place, request)).await
}

/// The same over whatever connection `send` has. Of the request's head goes what is between the client and this server; `prepare` adds what
/// the other end has to know.
pub(crate) async fn carry<B, F>(
    place: &NodeAddress,
    path: &str,
    mut request: Request<B>,
    prepare: impl FnOnce(&mut HeaderMap),
    send: impl FnOnce(Request<B>) -> F,
) -> Result<Response<NodeBody>, NodeError>
where
    B: http_body::Body,
    F: Future<Output = Result<Response<Incoming>, NodeError>>,
{
    let upgrade = Upgrade::of(&request).map_err(|why| NodeError::Upgrade { why })?.map(Upgrade::direct);
    let client = hyper::upgrade::on(&mut request);
    let (mut parts, body) = request.into_parts();
    parts.uri = path.parse::<Uri>().map_err(|_| NodeError::Path { path: path.to_owned() })?;
    clean(&mut parts.headers);
    prepare(&mut parts.headers);
    if let Some(upgrade) = &upgrade {
        parts.headers.insert(UPGRADE, upgrade.name());
        upgrade.prepare(&mut parts);
    }
    parts.version = http::Version::HTTP_11;
    parts.extensions = http::Extensions::new();
    let answer = send(Request::from_parts(parts, body)).await?;
    let refused = |status| NodeError::Answer { node: place.clone(), status };
    match (answer.status(), upgrade) {
        (status @ StatusCode::SWITCHING_PROTOCOLS, Some(upgrade)) => {
            joined(answer, upgrade, client).ok_or_else(|| refused(status))
        }
        (status, Some(_)) if status.as_u16() < 400 => Err(refused(status)),
        (_, Some(_)) => Ok(explained(answer)),
        (status, None) if status.is_informational() => Err(refused(status)),
        (_, None) => {
            let mut answer = answer.map(BodyExt::boxed_unsync);
            drop_neighbours(answer.headers_mut());
            Ok(answer)
        }
    }
}

fn drop_neighbours(headers: &mut HeaderMap) {
    let named = words(headers, &CONNECTION).filter_map(|name| name.parse().ok());
    let named: Vec<HeaderName> = named.collect();
    named.iter().chain(&NEIGHBOURS).for_each(|name| _ = headers.remove(name));
}

fn clean(headers: &mut HeaderMap) {
    drop_identity(headers);
    drop_neighbours(headers);
    let claimed: Vec<_> =
        headers.keys().filter(|name| name.as_str().starts_with(FORWARDED)).cloned().collect();
    claimed.iter().for_each(|name| _ = headers.remove(name));
}

fn address(headers: &mut HeaderMap, uri: &str) {
    // Links in pages are looked at on the way back.
    headers.remove(ACCEPT_ENCODING);
    if let Ok(uri) = HeaderValue::from_str(uri) {
        headers.insert(HeaderName::from_static("x-forwarded-uri"), uri);
    }
    if !headers.contains_key(HOST) {
        headers.insert(HOST, HeaderValue::from_static("kubernetes"));
    }
}
