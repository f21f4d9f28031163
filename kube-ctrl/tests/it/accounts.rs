//! Runs controllers under upstream's service accounts, with their RBAC permissions.

use http_body_util::BodyExt;
use kube::client::Body;
use kube_api::{ApiServer, User};
use parking_lot::Mutex;
use std::sync::Arc;

/// Creates per-controller clients for one cluster and records the requests that RBAC denies.
#[derive(Clone)]
pub(crate) struct ControllerClients {
    server: ApiServer,
    denied: Arc<Mutex<Vec<String>>>,
}

impl ControllerClients {
    pub(crate) fn new(server: ApiServer) -> Self {
        Self { server, denied: Arc::default() }
    }

    /// Returns the `system:kube-controller-manager` client, which the informers use.
    pub(crate) fn manager(&self) -> kube::Client {
        self.recording_client(User::new("system:kube-controller-manager", [""; 0]))
    }

    /// Returns a client for a service account in `kube-system`.
    pub(crate) fn client(&self, name: &str) -> kube::Client {
        let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system"];
        self.recording_client(User::new(format!("system:serviceaccount:kube-system:{name}"), groups))
    }

    /// Returns the requests that RBAC denied, except for events, which upstream's roles do not always allow either.
    pub(crate) fn denied(&self) -> Vec<String> {
        self.denied.lock().clone()
    }

    fn recording_client(&self, user: User) -> kube::Client {
        let name = user.name.clone();
        let denied = self.denied.clone();
        let client = kube::Client::new(self.server.as_user(user), "default");
        let service = tower::service_fn(move |request: http::Request<Body>| {
            let description = format!("{name} {} {}", request.method(), request.uri());
            let client = client.clone();
            let denied = denied.clone();
            async move {
                let response = client.send(request).await?;
                if response.status() != http::StatusCode::FORBIDDEN || description.contains("/events") {
                    return Ok(response);
                }
                let (parts, body) = response.into_parts();
                let text = body.collect().await?.to_bytes();
                // Ignore two expected 403s: creating objects in a terminating namespace, and alpha APIs,
                // which no role covers.
                if String::from_utf8_lossy(&text).contains(" cannot ") && !description.contains("alpha") {
                    denied.lock().push(description);
                }
                Ok::<_, kube::Error>(http::Response::from_parts(parts, Body::from(text)))
            }
        });
        kube::Client::new(service, "default")
    }
}
