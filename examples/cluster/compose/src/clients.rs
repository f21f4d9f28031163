//! Clients of an API server, by identity.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use http::header::{HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use http::{Request, Response};
use kube::Client;
use kube::client::Body;
use kube_api::{ApiServer, User};
use tokio::time::{Instant, sleep};
use tower::ServiceExt;

/// The controller account that stands for a cluster administrator: a caller's own controller has no role to act with.
pub(crate) const ADMIN_ACCOUNT: &str = "cluster-admin";

const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// Carries a request to the API server: directly, or by way of what a test puts in between.
pub(crate) type Transport =
    Arc<dyn Fn(User, Request<Body>) -> BoxFuture<'static, Response<kube_api::Body>> + Send + Sync>;

#[derive(Clone)]
pub(crate) enum Clients {
    InProcess {
        transport: Transport,
        /// Whether components are in `system:masters`.
        privileged: bool,
    },
    /// An administrator's client of a server elsewhere.
    Impersonating(Client),
    /// The only identity that a worker has.
    Node(Client),
}

pub(crate) fn direct(api: ApiServer) -> Transport {
    Arc::new(move |user, request| {
        let response = api.as_user(user).oneshot(request);
        Box::pin(async move { response.await.unwrap_or_else(|never| match never {}) })
    })
}

impl Clients {
    /// A client whose writes have `manager` as their field manager, unless they name one.
    pub(crate) fn client(&self, user: User, manager: &str) -> Client {
        match self {
            Self::InProcess { transport, .. } => in_process(transport.clone(), user, manager),
            Self::Impersonating(admin) => with_headers(admin.clone(), impersonation(&user)),
            Self::Node(client) => client.clone(),
        }
    }

    pub(crate) fn component(&self, program: &str, mut user: User) -> Client {
        let is_privileged = matches!(self, Self::InProcess { privileged: true, .. });
        user.groups.extend(is_privileged.then(|| "system:masters".to_owned()));
        self.client(user, program)
    }

    /// A component whose user is `system:` and its name.
    pub(crate) fn system(&self, program: &str) -> Client {
        self.component(program, User::new(format!("system:{program}"), [""; 0]))
    }

    pub(crate) fn kubelet(&self, node: &str) -> Client {
        self.component("kubelet", User::new(format!("system:node:{node}"), ["system:nodes"]))
    }

    pub(crate) fn controller(&self, account: &str) -> Client {
        let user =
            if account == ADMIN_ACCOUNT { User::admin() } else { service_account("kube-system", account) };
        self.component("kube-controller-manager", user)
    }
}

pub(crate) fn service_account(namespace: &str, name: &str) -> User {
    let groups = ["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
    User::new(format!("system:serviceaccount:{namespace}:{name}"), groups)
}

pub(crate) fn in_process(transport: Transport, user: User, manager: &str) -> Client {
    let agent = HeaderValue::from_str(&format!("{manager}/{}", env!("CARGO_PKG_VERSION"))).ok();
    let send = move |mut request: Request<Body>| {
        request.headers_mut().extend(agent.clone().map(|agent| (USER_AGENT, agent)));
        let response = transport(user.clone(), request);
        async move { Ok::<_, std::convert::Infallible>(response.await) }
    };
    Client::new(tower::service_fn(send), "default")
}

/// `None` if a name is no valid header value. Nothing is sent then, since it would be sent as the administrator.
fn impersonation(user: &User) -> Option<HeaderMap> {
    const USER: HeaderName = HeaderName::from_static("impersonate-user");
    const GROUP: HeaderName = HeaderName::from_static("impersonate-group");
    let mut headers = HeaderMap::new();
    headers.insert(USER, HeaderValue::from_str(&user.name).ok().filter(|value| !value.is_empty())?);
    for group in &user.groups {
        headers.append(GROUP, HeaderValue::from_str(group).ok()?);
    }
    Some(headers)
}

fn with_headers(admin: Client, headers: Option<HeaderMap>) -> Client {
    let send = move |mut request: Request<Body>| {
        let (admin, headers) = (admin.clone(), headers.clone());
        async move {
            let headers = headers.ok_or_else(|| kube::Error::Service("invalid user name".into()))?;
            request.headers_mut().extend(headers);
            admin.send(request).await
        }
    };
    Client::new(tower::service_fn(send), "default")
}

/// Repeats a request while the API server or its store is away. Only for requests that may be sent twice, as those of a start may.
pub(crate) fn retrying(client: Client) -> Client {
    let send = move |request: Request<Body>| {
        let (client, (head, body), end) =
            (client.clone(), request.into_parts(), Instant::now() + RETRY_TIMEOUT);
        async move {
            let body = body.collect_bytes().await?;
            loop {
                let answer = client.send(Request::from_parts(head.clone(), body.clone().into())).await;
                let is_away = answer
                    .as_ref()
                    .map_or(true, |answer| matches!(answer.status().as_u16(), 429 | 500 | 503 | 504));
                if !is_away || Instant::now() >= end {
                    return answer;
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
    fn invalid_user_is_not_impersonated() {
        let headers = impersonation(&User::new("system:node:n", ["a", "b"])).unwrap();
        assert_eq!(headers["impersonate-user"], "system:node:n");
        assert_eq!(headers.get_all("impersonate-group").iter().take(2).collect::<Vec<_>>(), ["a", "b"]);
        for (name, group) in [("", "a"), ("a\nb", "a"), ("a", "\n")] {
            assert_eq!(impersonation(&User::new(name, [group])), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_outlasts_the_replacement_of_the_server() {
        let mut answers = [None, Some(503), None, Some(409), Some(200)].into_iter();
        let server = tower::service_fn(move |request: Request<Body>| {
            let status = answers.next().flatten();
            async move {
                let answer = http::Response::builder().status(status.ok_or("connection refused")?);
                Ok::<_, Failure>(answer.body(request.into_body())?)
            }
        });
        let request = Request::post("/").body(b"object".to_vec().into()).unwrap();
        let answer = retrying(Client::new(server, "default")).send(request).await.unwrap();
        assert_eq!(answer.status(), 409);
        assert_eq!(answer.into_body().collect_bytes().await.unwrap(), "object");
    }
}
