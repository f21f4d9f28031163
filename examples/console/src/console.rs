//! The console's HTTP service: routing, access checks and response headers.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::{BodyExt, Full, Limited, combinators::UnsyncBoxBody};
use kube::Client;
use serde_json::json;

use crate::error::{ConsoleError, Result, invalid};
use crate::{Access, assets, calls};

/// The body of the console's responses.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;

/// The maximum body size of an API request, in bytes.
const MAX_REQUEST_BYTES: usize = 16 << 10;
const HEADERS: [(header::HeaderName, &str); 4] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
];

/// The web console for a client's cluster. The page uses relative URLs, so it can be mounted under a path
/// prefix that is stripped.
#[derive(Clone)]
pub struct Console {
    client: Client,
    access: Arc<Access>,
    title: Arc<str>,
}

impl std::fmt::Debug for Console {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Console").field("access", &self.access).finish_non_exhaustive()
    }
}

impl Console {
    /// Creates a console that acts as `client`. This is cheap, so a platform can create one per request with
    /// that user's client.
    pub fn new(client: Client, access: Access) -> Self {
        Self { client, access: Arc::new(access), title: "".into() }
    }

    /// Sets the cluster name shown in the page header and in confirmation dialogs.
    #[must_use]
    pub fn titled(self, title: &str) -> Self {
        Self { title: title.into(), ..self }
    }

    async fn handle<B>(self, request: Request<B>) -> Result<(&'static str, Body)>
    where
        B: http_body::Body<Error: Into<tower::BoxError>>,
    {
        let (head, body) = request.into_parts();
        let host = self.access.check_host(&head.uri, &head.headers)?;
        match (head.method, head.uri.path().strip_prefix("/api/")) {
            (Method::POST, Some(name)) => {
                self.access.check_api_request(&host, &head.headers)?;
                let input =
                    Limited::new(body, MAX_REQUEST_BYTES).collect().await.map_err(invalid)?.to_bytes();
                calls::call(self.client, &self.title, name, &input).await
            }
            (Method::GET | Method::HEAD, None) => {
                let (content_type, content) = assets::find(head.uri.path()).ok_or(ConsoleError::NotFound)?;
                Ok((content_type, full_body(content)))
            }
            _ => Err(ConsoleError::NotFound),
        }
    }
}

impl<B> tower::Service<Request<B>> for Console
where
    B: http_body::Body<Data: Send, Error: Into<tower::BoxError>> + Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let result = self.clone().handle(request);
        Box::pin(async move { Ok(respond(result.await)) })
    }
}

fn respond(result: Result<(&'static str, Body)>) -> Response<Body> {
    let status = result.as_ref().map_or_else(ConsoleError::status, |_| http::StatusCode::OK);
    let (content_type, body) = result
        .unwrap_or_else(|error| (calls::JSON, full_body(json!({"error": error.to_string()}).to_string())));
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = HEADERS.into_iter().chain([(header::CONTENT_TYPE, content_type)]);
    response.headers_mut().extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

pub(crate) fn full_body(content: impl Into<Bytes>) -> Body {
    Full::new(content.into()).boxed_unsync()
}
