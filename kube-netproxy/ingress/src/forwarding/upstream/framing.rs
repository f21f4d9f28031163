//! Makes `Content-Length` agree with the body, since hyper believes the header.

use std::time::Duration;

use http::header::{CONTENT_LENGTH, TRANSFER_ENCODING};
use http::{Method, Request, Response};
use http_body::Body;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tokio::time::timeout;

use super::{ConnectionPool, UpstreamBody, UpstreamError};
use crate::backends::backend::Backend;

/// Maximum size of a request body that is held in memory.
const MAX_BUFFERED_BYTES: usize = 64 * 1024;

/// Buffers the body where that is needed, and derives the framing headers from it.
pub(super) async fn frame_request(
    request: &mut Request<UpstreamBody>,
    backend: &Backend,
    pool: &ConnectionPool,
) -> Result<(), UpstreamError> {
    if needs_buffering(request, backend) {
        let _permit = pool.reserve(&backend.namespace)?;
        *request.body_mut() = buffer(request.body_mut(), pool.upload_timeout).await?;
    }

    let length = request.body().length();
    let headers = request.headers_mut();
    headers.remove(TRANSFER_ENCODING);
    match length {
        // A request without a body, such as most GETs, need not state its length.
        Some(0) if !headers.contains_key(CONTENT_LENGTH) => {}
        Some(length) => {
            headers.insert(CONTENT_LENGTH, length.into());
        }
        None => {
            headers.remove(CONTENT_LENGTH);
        }
    }
    Ok(())
}

/// Replaces a `Content-Length` that is repeated, and removes one that `Transfer-Encoding` overrides.
pub(super) fn frame_response(response: &mut Response<Incoming>) {
    match response.body().size_hint().exact() {
        // A response to HEAD states the length of a body that it does not have.
        Some(0) => {}
        Some(length) => {
            response.headers_mut().insert(CONTENT_LENGTH, length.into());
        }
        None => {
            response.headers_mut().remove(CONTENT_LENGTH);
        }
    }
}

fn needs_buffering(request: &Request<UpstreamBody>, backend: &Backend) -> bool {
    match request.body() {
        UpstreamBody::Buffered(_) => false,
        // Only a buffered body can be replayed to the next endpoint.
        UpstreamBody::Streaming { length: Some(length), .. } => {
            request.method().is_idempotent() && *length <= MAX_BUFFERED_BYTES as u64
        }
        // hyper would drop this body, and many servers would read its chunks as the next request.
        UpstreamBody::Streaming { length: None, .. } => {
            !backend.http2 && matches!(*request.method(), Method::GET | Method::HEAD)
        }
    }
}

async fn buffer(body: &mut UpstreamBody, idle_timeout: Duration) -> Result<UpstreamBody, UpstreamError> {
    let mut bytes = Vec::new();
    while let Some(frame) = timeout(idle_timeout, body.frame()).await.or(Err(UpstreamError::BodyTimeout))? {
        let data = frame.or(Err(UpstreamError::InvalidBody))?.into_data().unwrap_or_default();
        if bytes.len() + data.len() > MAX_BUFFERED_BYTES {
            return Err(UpstreamError::LengthRequired);
        }
        bytes.extend_from_slice(&data);
    }

    // An HTTP/2 client can end its stream early with a reset that is no error.
    if body.length().is_some_and(|length| length != bytes.len() as u64) {
        return Err(UpstreamError::InvalidBody);
    }
    Ok(UpstreamBody::Buffered(bytes.into()))
}

#[cfg(test)]
mod tests {
    use http_body_util::Empty;

    use super::*;
    use crate::config::Config;

    #[tokio::test]
    async fn buffered_upload_counts_toward_the_sockets_of_its_namespace() {
        let pool =
            &ConnectionPool::with_shared_limit(&Config { connections: 256, ..Config::default() }, 1)[0];
        let backend = Backend::default();
        let upload = async || {
            let body = Empty::new().map_err(|never| match never {}).boxed_unsync();
            frame_request(&mut Request::new(UpstreamBody::streaming(body, Some(0))), &backend, pool).await
        };

        let held = Vec::from_iter(std::iter::from_fn(|| pool.reserve(&backend.namespace).ok()));
        assert_eq!(upload().await, Err(UpstreamError::Overloaded));
        drop(held);
        assert_eq!(upload().await, Ok(()));
    }
}
