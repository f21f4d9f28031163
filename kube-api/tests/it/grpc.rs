//! A gRPC server on a Unix socket, for fake plugins.

use std::convert::Infallible;
use std::path::Path;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};

/// An encoded response message, or a gRPC status code.
pub(crate) type Reply = Result<Vec<u8>, u16>;

/// Serves unary calls. `respond` gets the method's path and the encoded request.
pub(crate) fn serve(socket: &Path, respond: impl Fn(&str, &[u8]) -> Reply + Clone + Send + Sync + 'static) {
    let listener = tokio::net::UnixListener::bind(socket).unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let respond = respond.clone();
            let handler = hyper::service::service_fn(move |request| handle(request, respond.clone()));
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(server.serve_connection(TokioIo::new(stream), handler));
        }
    });
}

async fn handle(
    request: Request<Incoming>,
    respond: impl Fn(&str, &[u8]) -> Reply,
) -> Result<Response<impl http_body::Body<Data = Bytes, Error = Infallible>>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let (frame, code) = match respond(head.uri.path(), &body[5..]) {
        Ok(message) => {
            ([&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat(), 0)
        }
        Err(code) => (Vec::new(), code),
    };
    let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), HeaderValue::from(code))]);
    let body = Full::new(Bytes::from(frame)).with_trailers(std::future::ready(Some(Ok(trailers))));
    Ok(Response::builder().header("content-type", "application/grpc").body(body).unwrap())
}
