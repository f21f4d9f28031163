//! Builds API clients for the identities of users and components.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER, USER_AGENT};
use http::{Request, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use kube_api::{ApiServer, User};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;

/// The controller account name that maps to the cluster admin. Custom controllers use it because they have no
/// RBAC role.
pub(crate) const ADMIN_ACCOUNT: &str = "cluster-admin";
/// The controller account name of the simulated nodes' volume provisioner, which is the cluster admin too. No
/// ServiceAccount can have this name.
pub(crate) const IN_MEMORY_PROVISIONER_ACCOUNT: &str = "cluster:in-memory-provisioner";

const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const RETRIED_STATUSES: [StatusCode; 4] = [
    StatusCode::TOO_MANY_REQUESTS,
    StatusCode::INTERNAL_SERVER_ERROR,
    StatusCode::SERVICE_UNAVAILABLE,
    StatusCode::GATEWAY_TIMEOUT,
];

/// Sends a user's request to the in-process API server, either directly or through test middleware.
pub(crate) type InProcessTransport =
    Arc<dyn Fn(User, Request<Body>) -> BoxFuture<'static, Response<kube_api::Body>> + Send + Sync>;

/// The source of the components' clients, which depends on where the API server runs.
#[derive(Clone)]
pub(crate) enum ClientFactory {
    InProcess {
        transport: InProcessTransport,
        /// Whether components are in `system:masters`.
        privileged: bool,
    },
    /// An admin client of a remote API server, which impersonates each component.
    Impersonating(Client),
    /// The node's client, which is the only identity on a worker.
    Node(Client),
}

/// Marks a request that is subject to the API server's request limits.
#[derive(Clone, Copy)]
struct Limited;

/// Marks a request of one of the caller's controllers, so that a test cluster can report its refusal.
#[derive(Clone, Copy)]
pub(crate) struct FromCustomController;

pub(crate) fn direct_transport(api: ApiServer) -> InProcessTransport {
    Arc::new(move |user, request| {
        let is_limited = request.extensions().get::<Limited>().is_some();
        let service = if is_limited { api.as_user(user) } else { api.as_component(user) };
        let response = service.oneshot(request);
        Box::pin(async move {
            let Ok(response) = response.await;
            response
        })
    })
}

/// Ends streaming responses and refuses requests once `dropped` is cancelled. Clients keep the API server alive,
/// and would otherwise go on talking to a cluster in which nothing runs.
pub(crate) fn until_dropped(next: InProcessTransport, dropped: CancellationToken) -> InProcessTransport {
    Arc::new(move |user, request| {
        let next = next.clone();
        let dropped = dropped.clone();
        Box::pin(async move {
            if dropped.is_cancelled() {
                return unavailable(
                    "the cluster has been dropped: keep it in a variable while its clients are in use",
                );
            }
            next(user, request).await.map(|body| body.until_cancelled(dropped))
        })
    })
}

pub(crate) fn unavailable(message: &str) -> Response<kube_api::Body> {
    status_response(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable", message)
}

pub(crate) fn status_response(code: StatusCode, reason: &str, message: &str) -> Response<kube_api::Body> {
    let mut response = Response::new(kube_api::Body::from(status(code, reason, message).to_string()));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if code == StatusCode::TOO_MANY_REQUESTS {
        response.headers_mut().insert(RETRY_AFTER, 1.into());
    }
    response
}

pub(crate) fn status(code: StatusCode, reason: &str, message: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Status", "metadata": {}, "status": "Failure",
        "code": code.as_u16(), "reason": reason, "message": message})
}

impl ClientFactory {
    /// Returns a client for `user` whose default field manager is `manager`.
    pub(crate) fn client(&self, user: User, manager: &str) -> Client {
        match self {
            Self::InProcess { transport, .. } => in_process(transport.clone(), user, manager),
            Self::Impersonating(admin) => with_headers(admin.clone(), impersonation_headers(&user)),
            Self::Node(client) => client.clone(),
        }
    }

    pub(crate) fn component(&self, name: &str, mut user: User) -> Client {
        if let Self::InProcess { privileged: true, .. } = self {
            user.groups.push("system:masters".to_owned());
        }
        self.client(user, name)
    }

    /// Returns the client of a component that authenticates as `system:<name>`.
    pub(crate) fn system(&self, name: &str) -> Client {
        self.component(name, User::new(format!("system:{name}"), [""; 0]))
    }

    pub(crate) fn kubelet(&self, node: &str) -> Client {
        self.component("kubelet", User::new(format!("system:node:{node}"), ["system:nodes"]))
    }

    pub(crate) fn controller(&self, account: &str) -> Client {
        const MANAGER: &str = "kube-controller-manager";
        match (self, account) {
            (Self::InProcess { transport, .. }, ADMIN_ACCOUNT) => {
                in_process(with_extension(transport.clone(), FromCustomController), User::admin(), MANAGER)
            }
            (_, ADMIN_ACCOUNT | IN_MEMORY_PROVISIONER_ACCOUNT) => self.component(MANAGER, User::admin()),
            _ => self.component(MANAGER, service_account("kube-system", account)),
        }
    }
}

pub(crate) fn service_account(namespace: &str, name: &str) -> User {
    let groups = ["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
    User::new(format!("system:serviceaccount:{namespace}:{name}"), groups)
}

/// Returns a client for one of the caller's users, whose requests are limited like those from the network.
pub(crate) fn for_user(next: InProcessTransport, user: User, manager: &str) -> Client {
    in_process(with_extension(next, Limited), user, manager)
}

/// Adds `extension` to every request.
pub(crate) fn with_extension(
    next: InProcessTransport,
    extension: impl Copy + Send + Sync + 'static,
) -> InProcessTransport {
    Arc::new(move |user, mut request| {
        request.extensions_mut().insert(extension);
        next(user, request)
    })
}

/// Returns a client that bypasses the request limits, as the cluster's own components may.
pub(crate) fn in_process(transport: InProcessTransport, user: User, manager: &str) -> Client {
    let user_agent = HeaderValue::from_str(&format!("{manager}/{}", env!("CARGO_PKG_VERSION"))).ok();
    let send = move |mut request: Request<Body>| {
        if let Some(user_agent) = &user_agent {
            request.headers_mut().insert(USER_AGENT, user_agent.clone());
        }
        let response = transport(user.clone(), request);
        async move { Ok::<_, std::convert::Infallible>(response.await) }
    };
    Client::new(crate::MeasuredService::new(tower::service_fn(send), "in-process"), "default")
}

/// Returns the impersonation headers for `user`, or `None` if a name is not a valid header value. The request
/// must then fail, because it would run as the admin.
fn impersonation_headers(user: &User) -> Option<HeaderMap> {
    const USER: HeaderName = HeaderName::from_static("impersonate-user");
    const GROUP: HeaderName = HeaderName::from_static("impersonate-group");

    if user.name.is_empty() {
        return None;
    }

    let mut headers = HeaderMap::new();
    headers.insert(USER, HeaderValue::from_str(&user.name).ok()?);
    for group in &user.groups {
        headers.append(GROUP, HeaderValue::from_str(group).ok()?);
    }
    Some(headers)
}

fn with_headers(admin: Client, headers: Option<HeaderMap>) -> Client {
    let send = move |mut request: Request<Body>| {
        let admin = admin.clone();
        let headers = headers.clone();
        async move {
            let headers = headers.ok_or_else(|| kube::Error::Service("invalid user name".into()))?;
            request.headers_mut().extend(headers);
            admin.send(request).await
        }
    };
    Client::new(tower::service_fn(send), "default")
}

/// Wraps a client to retry requests while the API server or its store is unavailable. Use it only for
/// requests that are safe to repeat, such as those during startup.
pub(crate) fn with_retries(client: Client) -> Client {
    let send = move |request: Request<Body>| {
        let client = client.clone();
        let (head, body) = request.into_parts();
        let deadline = Instant::now() + RETRY_TIMEOUT;
        async move {
            // A streamed body could be sent only once.
            let body = body.collect_bytes().await?;
            loop {
                let response = client.send(Request::from_parts(head.clone(), body.clone().into())).await;
                let is_unavailable = match &response {
                    Ok(response) => RETRIED_STATUSES.contains(&response.status()),
                    Err(_) => true,
                };
                if !is_unavailable || Instant::now() >= deadline {
                    return response;
                }
                sleep(RETRY_INTERVAL).await;
            }
        }
    };
    Client::new(tower::service_fn(send), "default")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Failure;

    #[test]
    fn impersonation_rejects_invalid_user_or_group() {
        let headers = impersonation_headers(&User::new("system:node:n", ["a", "b"])).unwrap();
        assert_eq!(headers["impersonate-user"], "system:node:n");
        assert_eq!(headers.get_all("impersonate-group").iter().take(2).collect::<Vec<_>>(), ["a", "b"]);
        for (name, group) in [("", "a"), ("a\nb", "a"), ("a", "\n")] {
            assert_eq!(impersonation_headers(&User::new(name, [group])), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn retrying_client_survives_api_server_restart() {
        let mut statuses = [None, Some(503), None, Some(409), Some(200)].into_iter();
        let server = tower::service_fn(move |request: Request<Body>| {
            let status = statuses.next().flatten();
            async move {
                let response = http::Response::builder().status(status.ok_or("connection refused")?);
                Ok::<_, Failure>(response.body(request.into_body())?)
            }
        });
        let request = Request::post("/").body(b"object".to_vec().into()).unwrap();
        let response = with_retries(Client::new(server, "default")).send(request).await.unwrap();
        assert_eq!(response.status(), 409);
        assert_eq!(response.into_body().collect_bytes().await.unwrap(), "object");
    }
}
