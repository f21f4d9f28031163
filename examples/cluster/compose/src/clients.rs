//! In-process clients of an API server, by identity.

use std::sync::Arc;

use futures::future::BoxFuture;
use http::header::{HeaderValue, USER_AGENT};
use http::{Request, Response};
use kube::Client;
use kube::client::Body;
use kube_api::{ApiServer, User};
use tower::ServiceExt;

/// The controller account that stands for a cluster administrator: a caller's own controller has no role to act with.
pub(crate) const ADMIN_ACCOUNT: &str = "cluster-admin";

/// Carries a request to the API server: directly, or by way of what a test puts in between.
pub(crate) type Transport =
    Arc<dyn Fn(User, Request<Body>) -> BoxFuture<'static, Response<kube_api::Body>> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Clients {
    pub(crate) transport: Transport,
    /// Whether components are in `system:masters`.
    pub(crate) privileged: bool,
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
        let agent = HeaderValue::from_str(&format!("{manager}/{}", env!("CARGO_PKG_VERSION"))).ok();
        let transport = self.transport.clone();
        let send = move |mut request: Request<Body>| {
            request.headers_mut().extend(agent.clone().map(|agent| (USER_AGENT, agent)));
            let response = transport(user.clone(), request);
            async move { Ok::<_, std::convert::Infallible>(response.await) }
        };
        Client::new(tower::service_fn(send), "default")
    }

    pub(crate) fn component(&self, program: &str, mut user: User) -> Client {
        user.groups.extend(self.privileged.then(|| "system:masters".to_owned()));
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
