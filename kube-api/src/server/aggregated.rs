//! Proxies requests to aggregated APIs.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, HeaderValue, LOCATION};
use http::{Request, Response, StatusCode};
use kube_api_http::body::Body;
use kube_api_http::request::Verb;
use kube_api_http::user::InProcessUser;
use kube_api_schema::error::{Error, Result};
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

use super::call::{ApiRequest, ConcurrencyPermits, RequestBody, timed_out};
use super::node::data_frames;
use super::{ApiServer, ApiServerState, respond};
use crate::catalog::aggregated::{AggregatedApi, ApiBackend, identity_headers};
use crate::net::node::{
    NodeBody, NodeError, asks_for_upgrade, strip_identity_headers, strip_token_subprotocol,
};

impl ApiServer {
    /// Delegates an API group version to an in-process service, effective when this returns: an aggregated
    /// API without a separate server. The group appears in discovery and gets a `Local` `APIService`. If that
    /// object is changed to reference a Service in the cluster, the Service takes precedence.
    ///
    /// The service receives all authorized requests under `/apis/GROUP/VERSION`. It must respond to that path
    /// itself with an `APIResourceList`, which is read once. The requester is the [`User`](crate::User) in
    /// the request's extensions. Bodies are fully buffered and at most
    /// [`max_body_bytes`](crate::Config::max_body_bytes) long, and requests other than watches must complete
    /// within [`request_timeout`](crate::Config::request_timeout). Another [`ApiServer`] with its own kinds
    /// can be the service. A service that holds a handle to this server keeps the server alive.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// use std::convert::Infallible;
    /// use std::sync::Arc;
    ///
    /// use http::{Request, Response};
    /// use kube_api::{Body, User};
    ///
    /// let server = kube_api::ApiServer::builder(Arc::new(kube_store::MemoryStore::new())).build().await?;
    /// let hello = tower::service_fn(|request: Request<Body>| async move {
    ///     let user = request.extensions().get::<User>().map(|user| user.name.clone());
    ///     Ok::<_, Infallible>(Response::new(Body::from(format!("Hello, {}!", user.unwrap_or_default()))))
    /// });
    /// server.add_aggregated("example.com", "v1", hello).await;
    /// let client = kube::Client::new(server.as_user(User::new("ann", ["system:masters"])), "default");
    /// let greeting = client.request_text(Request::get("/apis/example.com/v1/greetings").body(Vec::new())?).await?;
    /// assert_eq!(greeting, "Hello, ann!");
    /// # Ok(())
    /// # }
    /// ```
    pub async fn add_aggregated<S>(&self, group: impl Into<String>, version: impl Into<String>, service: S)
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
    {
        let api =
            AggregatedApi::in_process(group.into(), version.into(), BoxCloneSyncService::new(service)).await;
        self.0.registry.shared_catalog.register_in_process_api(api);
    }

    /// Serves an API like [`add_aggregated`](Self::add_aggregated), but without an `APIService`, and only
    /// while no `APIService` of its group references a Service. Use this for APIs that a Helm chart may provide,
    /// since Helm refuses to install an object that already exists.
    pub async fn add_fallback<S>(&self, group: impl Into<String>, version: impl Into<String>, service: S)
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
    {
        let api =
            AggregatedApi::in_process(group.into(), version.into(), BoxCloneSyncService::new(service)).await;
        let fallback = AggregatedApi { is_auto_registered: false, ..api };
        self.0.registry.shared_catalog.register_in_process_api(fallback);
    }
}

impl ApiServerState {
    /// Proxies a request to an aggregated API. Watches end when the server shuts down.
    pub(super) async fn proxy_to_aggregated(
        &self,
        api: &AggregatedApi,
        call: ApiRequest,
        body: RequestBody,
        mut permits: ConcurrencyPermits,
    ) -> Result<Response<Body>> {
        // The backend may delay a watch response until the first event, so release the APF seats first.
        let is_watch = call.info.verb == Verb::Watch;
        if is_watch {
            permits.seats = None;
        }

        let response = self.forward_to_backend(api, call, body).await?;
        if is_watch {
            return Ok(response.map(|body| body.until_cancelled(self.shutdown.streams_token())));
        }

        // Only a response of bounded size holds its seats until it is read, because a client could hold them
        // forever by not reading a stream.
        let is_bounded = http_body::Body::size_hint(response.body()).upper().is_some();
        if is_bounded { Ok(permits.hold_until_read(response)) } else { Ok(response) }
    }

    /// Forwards a request to the API's backend and returns its response.
    async fn forward_to_backend(
        &self,
        api: &AggregatedApi,
        call: ApiRequest,
        body: RequestBody,
    ) -> Result<Response<Body>> {
        if !api.is_available {
            return Ok(unavailable("service unavailable"));
        }

        let timeout =
            if call.info.verb == Verb::Watch { Duration::MAX } else { self.registry.config.request_timeout };
        match &api.backend {
            ApiBackend::InProcess(service) => {
                let upload = self.read_body(&call, body).await?;
                let request = in_process_request(call, upload.bytes);
                let result = tokio::time::timeout(timeout, service.clone().oneshot(request)).await;
                let Ok(response) = result.map_err(|_| timed_out())?;
                Ok(response)
            }
            ApiBackend::Remote(remote) => {
                let identity = identity_headers(&call.user)?;
                let peer = call.parts.extensions.get::<SocketAddr>().copied();
                let is_upgrade = asks_for_upgrade(&call.parts.headers);
                let request = Request::from_parts(call.parts, body);
                let result = tokio::time::timeout(timeout, remote.proxy(identity, peer, request)).await;
                let mut response = from_remote_response(result.map_err(|_| timed_out())?);
                if is_upgrade && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                    // An intermediate proxy may already treat the connection as upgraded.
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                Ok(response)
            }
        }
    }
}

fn unavailable(message: &str) -> Response<Body> {
    respond::text(StatusCode::SERVICE_UNAVAILABLE, format!("{message}\n"))
}

/// Converts the response of a remote aggregated server, and rejects redirects.
fn from_remote_response(result: Result<Response<NodeBody>, NodeError>) -> Response<Body> {
    let response = match result {
        Ok(response) => response,
        Err(error @ NodeError::Upgrade { .. }) => return respond::error(&Error::bad_request(error)),
        Err(error) => return unavailable(&error.to_string()),
    };
    if response.status().is_redirection() && response.headers().contains_key(LOCATION) {
        let message = "the backend attempted to redirect this request, which is not permitted";
        return respond::text(StatusCode::BAD_GATEWAY, message);
    }
    let (parts, body) = response.into_parts();
    if parts.status == StatusCode::SWITCHING_PROTOCOLS {
        return Response::from_parts(parts, Body::empty());
    }
    Response::from_parts(parts, Body::stream(data_frames(body)))
}

/// Builds the request for an in-process service, with the user instead of the credentials.
fn in_process_request(call: ApiRequest, body: Bytes) -> Request<Body> {
    let ApiRequest { user, mut parts, .. } = call;
    strip_identity_headers(&mut parts.headers);
    strip_token_subprotocol(&mut parts.headers);
    parts.extensions.insert(InProcessUser(user.clone()));
    parts.extensions.insert(user);
    Request::from_parts(parts, Body::from(body))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_http::request::{NegotiatedEncoding, RequestInfo, SupportedEncodings};
    use kube_api_http::user::User;

    #[test]
    fn security_in_process_aggregated_api_gets_no_bearer_token() {
        let offered = "base64url.bearer.authorization.k8s.io.c2VjcmV0, v5.channel.k8s.io";
        let request = Request::get("/apis/example.com/v1/things").header("authorization", "Bearer secret");
        let request = request.header("sec-websocket-protocol", offered).body(()).unwrap();
        let (parts, ()) = request.into_parts();
        let info = RequestInfo::parse(&parts.method, parts.uri.path(), "").unwrap();
        let accept = NegotiatedEncoding::default();
        let offer = SupportedEncodings::default();
        let request = in_process_request(
            ApiRequest { info, user: User::admin(), accept, offer, parts, seats: std::sync::Weak::new() },
            Bytes::new(),
        );
        assert_eq!(request.headers().len(), 1);
        assert_eq!(request.headers()["sec-websocket-protocol"], "v5.channel.k8s.io");
    }
}
