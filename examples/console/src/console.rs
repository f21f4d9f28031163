//! The console's HTTP service: routing, access checks and response headers.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use http::{HeaderValue, Method, Request, Response, header};
use http_body_util::{BodyExt, Limited};
use kube::Client;
use serde::Serialize;
use tokio::sync::Semaphore;

use crate::body::{Body, full_body, to_json};
use crate::error::{ConsoleError, Result, invalid};
use crate::{Access, assets, calls, terminal};

/// The maximum body size of an API request, in bytes. An edit holds its object twice.
const MAX_REQUEST_BYTES: usize = 8 << 20;
const SECURITY_HEADERS: [(header::HeaderName, &str); 4] = [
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
    has_editor: bool,
    /// The permits for open terminals, if terminals are enabled.
    terminals: Option<Arc<Semaphore>>,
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
        Self { client, access: Arc::new(access), title: "".into(), has_editor: false, terminals: None }
    }

    /// Sets the cluster name shown in the page header and in confirmation dialogs.
    #[must_use]
    pub fn titled(self, title: &str) -> Self {
        Self { title: title.into(), ..self }
    }

    /// Lets users edit objects as YAML, as far as the client may update them.
    #[must_use]
    pub fn with_editor(self) -> Self {
        Self { has_editor: true, ..self }
    }

    /// Lets users open terminals in containers, as far as the client may exec. This console and its clones run at
    /// most 32 at once, each as a Tokio task.
    ///
    /// The server must allow HTTP/1.1 upgrades: axum does, and hyper does after `with_upgrades`.
    #[must_use]
    pub fn with_terminal(self) -> Self {
        Self { terminals: Some(Arc::new(Semaphore::new(terminal::MAX_TERMINALS))), ..self }
    }

    fn page_settings(&self) -> calls::PageSettings<'_> {
        calls::PageSettings {
            title: &self.title,
            has_editor: self.has_editor,
            has_terminal: self.terminals.is_some(),
        }
    }

    async fn handle<B>(self, request: Request<B>) -> Result<Response<Body>>
    where
        B: http_body::Body<Error: Into<tower::BoxError>>,
    {
        let (head, body) = request.into_parts();
        let host = self.access.check_host(&head.uri, &head.headers)?;

        if head.method == Method::GET && head.uri.path() == "/api/terminal" {
            self.access.check_handshake(&host, &head.headers)?;
            let permits = self.terminals.ok_or(ConsoleError::NotFound)?;
            return terminal::accept(self.client, head, permits);
        }

        match (head.method, head.uri.path().strip_prefix("/api/")) {
            (Method::POST, Some(name)) => {
                self.access.check_api_request(&host, &head.headers)?;
                let input =
                    Limited::new(body, MAX_REQUEST_BYTES).collect().await.map_err(invalid)?.to_bytes();
                let (content_type, body) =
                    calls::call(&self.client, self.page_settings(), name, &input).await?;
                Ok(respond(content_type, body))
            }
            // The page itself needs no token, which is in the URL's fragment and so is not sent for it.
            (Method::GET | Method::HEAD, None) => {
                let (content_type, content) = assets::find(head.uri.path()).ok_or(ConsoleError::NotFound)?;
                Ok(respond(content_type, full_body(content)))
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
        Box::pin(async move { Ok(result.await.unwrap_or_else(|error| error_response(&error))) })
    }
}

#[derive(Serialize)]
struct ErrorBody {
    error: String,
}

fn error_response(error: &ConsoleError) -> Response<Body> {
    let body = to_json(&ErrorBody { error: error.to_string() });
    let mut response = respond(calls::JSON, full_body(body));
    *response.status_mut() = error.status();
    response
}

fn respond(content_type: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    for (name, value) in SECURITY_HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
