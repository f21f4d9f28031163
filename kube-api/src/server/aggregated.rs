//! Requests for APIs that others answer for.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use http::header::{CONNECTION, HeaderValue, LOCATION};
use http::{Request, Response, StatusCode};
use http_body_util::BodyStream;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::body::Body;
use kube_api_storage::request::Verb;
use kube_api_storage::user::InProcess;
use tokio::sync::OwnedSemaphorePermit;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

use super::call::{Call, Incoming, timed_out};
use super::{ApiServer, Inner, answer};
use crate::catalog::aggregated::{Api, Backend, identity_headers};
use crate::net::node::{NodeBody, NodeError, asks_for_upgrade, drop_identity, drop_token};
use crate::policy::flow::Seat;

impl ApiServer {
    /// Leaves one version of an API group to a service in this process, from when this returns: an aggregated API without another server.
    /// Its group is in discovery like every other, and has an `APIService` that says `Local`, unless somebody changes that to name a Service
    /// of the cluster, which then counts.
    ///
    /// The service gets the requests of everybody whom the server's authorizer lets, for paths from `/apis/GROUP/VERSION` on. That path itself
    /// answers an `APIResourceList`, which is read once. Who asks is the [`User`](crate::User) among the request's extensions; bodies are
    /// complete and no larger than [`max_body_bytes`](crate::Config::max_body_bytes), and what is no watch has to be answered within
    /// [`request_timeout`](crate::Config::request_timeout). Another [`ApiServer`] with kinds of its own is such a service, too. A service that
    /// holds this very server keeps it alive.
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
        let api = Api::in_process(group.into(), version.into(), BoxCloneSyncService::new(service)).await;
        self.0.registry.served.answer(api);
    }

    /// Serves an API as [`add_aggregated`](Self::add_aggregated) does, but without an `APIService`, and only while nobody has created one that
    /// names a Service. Helm refuses to install an object that exists, so this is for APIs that a chart may bring.
    pub async fn add_fallback<S>(&self, group: impl Into<String>, version: impl Into<String>, service: S)
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>
            + Clone
            + Send
            + Sync
            + 'static,
        S::Future: Send + 'static,
    {
        let api = Api::in_process(group.into(), version.into(), BoxCloneSyncService::new(service)).await;
        self.0.registry.served.answer(Api { is_registered: false, ..api });
    }
}

impl Inner {
    /// Passes a request on. Its answer keeps the places until it has been read only if it has an end: of one that is handed on as it comes
    /// nobody knows that, and who never reads it would keep them for ever. A watch ends with the server.
    pub(super) async fn relay(
        &self,
        api: &Api,
        call: Call,
        body: Incoming,
        (permit, seat): (Option<OwnedSemaphorePermit>, Option<Seat>),
    ) -> Result<Response<Body>> {
        let watches = call.info.verb == Verb::Watch;
        // The other server may begin a watch only when there is something to say.
        let seat = seat.filter(|_| !watches);
        let response = self.pass_on(api, call, body).await?;
        if watches {
            return Ok(response.map(|body| body.until(self.closing.sessions())));
        }
        let has_end = http_body::Body::size_hint(response.body()).upper().is_some();
        Ok(if has_end { response.map(|body| body.with_permit(permit).holding(seat)) } else { response })
    }

    /// Answers with what the one says whom the API is left to.
    async fn pass_on(&self, api: &Api, call: Call, body: Incoming) -> Result<Response<Body>> {
        let limit =
            if call.info.verb == Verb::Watch { Duration::MAX } else { self.registry.config.request_timeout };
        match &api.backend {
            _ if !api.is_available => Ok(unavailable("service unavailable")),
            Backend::InProcess(service) => {
                let body = self.read(&call, body).await?;
                let request = handed_over(call, body);
                let answered = tokio::time::timeout(limit, service.clone().oneshot(request)).await;
                answered.map_err(|_| timed_out())?.map_err(|never| match never {})
            }
            Backend::Remote(remote) => {
                let identity = identity_headers(&call.user)?;
                let peer = call.parts.extensions.get::<SocketAddr>().copied();
                let asks = asks_for_upgrade(&call.parts.headers);
                let request = Request::from_parts(call.parts, body);
                let answered = tokio::time::timeout(limit, remote.pass(identity, peer, request)).await;
                let mut response = handed_back(answered.map_err(|_| timed_out())?);
                if asks && response.status() != StatusCode::SWITCHING_PROTOCOLS {
                    // Who passes it on to here may take the connection for a session already.
                    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                Ok(response)
            }
        }
    }
}

fn unavailable(why: &str) -> Response<Body> {
    answer::text(StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"))
}

/// The answer of a server behind a Service, which has no business sending anybody elsewhere.
fn handed_back(answered: Result<Response<NodeBody>, NodeError>) -> Response<Body> {
    let response = match answered {
        Ok(response) => response,
        Err(error @ NodeError::Upgrade { .. }) => return answer::error(&Error::bad_request(error)),
        Err(error) => return unavailable(&error.to_string()),
    };
    if response.status().is_redirection() && response.headers().contains_key(LOCATION) {
        let why = "the backend attempted to redirect this request, which is not permitted";
        return answer::text(StatusCode::BAD_GATEWAY, why);
    }
    let (parts, body) = response.into_parts();
    if parts.status == StatusCode::SWITCHING_PROTOCOLS {
        return Response::from_parts(parts, Body::empty());
    }
    let frames = BodyStream::new(body).filter_map(|frame| async move { frame.ok()?.into_data().ok() });
    Response::from_parts(parts, Body::stream(frames))
}

/// The request as a service in this process gets it.
fn handed_over(call: Call, body: Bytes) -> Request<Body> {
    let Call { user, mut parts, .. } = call;
    drop_identity(&mut parts.headers);
    drop_token(&mut parts.headers);
    parts.extensions.insert(InProcess(user.clone()));
    parts.extensions.insert(user);
    Request::from_parts(parts, Body::from(body))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube_api_storage::request::{Accept, Offer, RequestInfo};
    use kube_api_storage::user::User;

    #[test]
    fn security_05_a_service_in_this_process_gets_no_token() {
        let offered = "base64url.bearer.authorization.k8s.io.c2VjcmV0, v5.channel.k8s.io";
        let request = Request::get("/apis/example.com/v1/things").header("authorization", "Bearer secret");
        let request = request.header("sec-websocket-protocol", offered).body(()).unwrap();
        let (parts, ()) = request.into_parts();
        let info = RequestInfo::parse(&parts.method, parts.uri.path(), "").unwrap();
        let (accept, offer) = (Accept::default(), Offer::default());
        let request = handed_over(Call { info, user: User::admin(), accept, offer, parts }, Bytes::new());
        assert_eq!(request.headers().len(), 1);
        assert_eq!(request.headers()["sec-websocket-protocol"], "v5.channel.k8s.io");
    }
}
