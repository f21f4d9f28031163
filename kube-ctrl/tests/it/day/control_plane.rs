//! A simulated control plane: an API server and all controllers under their service accounts, with their
//! writes counted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request};
use kube::Client;
use kube::client::Body;
use kube_api::auth::AuthorizationMode;
use kube_api::{ApiServer, User};
use kube_ctrl::{Clock, Config, ControllerManager};
use kube_store::MemoryStore;
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::SimulationError;

/// Write request counts, keyed by client, method and resource, such as `deployment-controller POST replicasets`.
pub(super) type WriteCounts = BTreeMap<String, u64>;

/// The API server and the controllers of a simulated cluster. Dropping it stops the controllers.
pub(super) struct ControlPlane {
    pub(super) admin: Client,
    pub(super) clock: Clock,
    write_counts: Arc<Mutex<WriteCounts>>,
    _shutdown_guard: DropGuard,
}

impl ControlPlane {
    pub(super) async fn start(clock: Clock, seed: u64) -> Result<Self, SimulationError> {
        let config = kube_api::Config {
            clock: kube_api::Clock::starting_at(clock.now()),
            seed: Some(seed),
            advertise_address: [192, 0, 2, 1].into(),
            // Send watch bookmarks less often than by default.
            bookmark_interval: Duration::from_secs(600),
            ..kube_api::Config::default()
        };
        let builder = ApiServer::builder(Arc::new(MemoryStore::new())).config(config);
        let server = builder.authorization([AuthorizationMode::Rbac]).build().await?;
        let write_counts = Arc::<Mutex<WriteCounts>>::default();
        let shutdown = CancellationToken::new();
        let manager = counting_client(&server, "system:kube-controller-manager", &[], write_counts.clone());
        let controllers = ControllerManager::new(manager, controller_config(clock, seed)).acting_as({
            let server = server.clone();
            let write_counts = write_counts.clone();
            move |name| {
                let groups = ["system:serviceaccounts", "system:serviceaccounts:kube-system"];
                counting_client(
                    &server,
                    &format!("system:serviceaccount:kube-system:{name}"),
                    &groups,
                    write_counts.clone(),
                )
            }
        });
        let mut ready = controllers.ready();
        tokio::spawn(controllers.run(shutdown.clone()));
        ready.wait_for(|ready| *ready).await?;
        let admin = Client::new(server.as_user(User::admin()), "default");
        Ok(Self { admin, clock, write_counts, _shutdown_guard: shutdown.drop_guard() })
    }

    /// Returns the controllers' write counts so far.
    pub(super) fn write_counts(&self) -> WriteCounts {
        self.write_counts.lock().clone()
    }
}

/// Returns the controller configuration. Nodes send a heartbeat only every two minutes, so that heartbeats do
/// not dominate the simulation.
fn controller_config(clock: Clock, seed: u64) -> Config {
    Config {
        clock,
        seed,
        node_monitor_grace: Duration::from_secs(300),
        node_monitor_period: Duration::from_secs(30),
        ..Config::default()
    }
}

/// Creates a client that counts its write requests.
fn counting_client(
    server: &ApiServer,
    user: &str,
    groups: &[&str],
    write_counts: Arc<Mutex<WriteCounts>>,
) -> Client {
    let name = user.rsplit(':').next().unwrap_or_default().to_owned();
    let client = Client::new(server.as_user(User::new(user, groups.iter().copied())), "default");
    let counting = move |request: Request<Body>| {
        if request.method() != Method::GET {
            let key = format!("{name} {} {}", request.method(), resource(request.uri().path()));
            *write_counts.lock().entry(key).or_default() += 1;
        }
        let client = client.clone();
        async move { client.send(request).await }
    };
    Client::new(tower::service_fn(counting), "default")
}

/// Extracts `resource` or `resource/subresource` from a request path.
fn resource(path: &str) -> String {
    let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
    let rest = parts.get(if parts[0] == "api" { 2 } else { 3 }..).unwrap_or_default();
    let rest = match rest {
        ["namespaces", _, resource, ..] if !matches!(*resource, "status" | "finalize") => &rest[2..],
        _ => rest,
    };
    match rest {
        [resource, _, part, ..] => format!("{resource}/{part}"),
        [resource, ..] => (*resource).to_owned(),
        [] => path.to_owned(),
    }
}

#[cfg(test)]
#[test]
fn resource_is_parsed_from_request_path() {
    let check = |path, expected| assert_eq!(resource(path), expected, "{path}");
    check("/api/v1/nodes/a/status", "nodes/status");
    check("/api/v1/namespaces/a", "namespaces");
    check("/api/v1/namespaces/a/finalize", "namespaces/finalize");
    check("/api/v1/namespaces/a/pods", "pods");
    check("/apis/apps/v1/namespaces/a/deployments/b/scale", "deployments/scale");
}
