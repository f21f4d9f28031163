//! Writing the objects, and keeping them right.

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kube_api_schema::error::Result;
use kube_api_schema::object::text;
use kube_api_storage::config::Config;
use kube_api_storage::request::DeleteOptions;
use kube_api_storage::user::User;
use kube_store::Store;
use serde_json::Value;
use tokio::sync::Mutex;

use super::plan::{self, Addresses, Plan, Servers};
use super::{EndpointReconciler, leases};
use crate::bootstrap;
use crate::catalog::view::KindName;
use crate::registry::{Registry, Subject};

/// How often a server says that it is there, and looks for the others.
const EVERY: Duration = Duration::from_secs(10);
/// How long an end waits at most until the others are told.
const PATIENCE: Duration = Duration::from_secs(5);
const FAMILY: &str = "/addressType";
const ENDPOINTS: KindName = ("", "endpoints");
const SLICES: KindName = ("discovery.k8s.io", "endpointslices");

/// Keeps one server among the endpoints.
#[derive(Debug)]
pub(crate) struct Advertiser {
    way: EndpointReconciler,
    address: IpAddr,
    port: u16,
    /// Held while something is written, so that nothing is written after the end.
    stage: Mutex<Stage>,
}

#[derive(Debug, Default)]
struct Stage {
    lease: Option<i64>,
    /// Who was there a moment ago, until that is published.
    servers: Option<Addresses>,
    has_begun: bool,
    is_over: bool,
}

/// Where leases are: they are no objects, and never encrypted.
fn store(registry: &Registry) -> &dyn Store {
    let store = registry.encrypted.as_ref().map_or(&registry.store, |encrypted| encrypted.inner());
    &**store
}

impl Advertiser {
    /// Says that this server is there, so that it can be published. `None`: it is no endpoint. Loopback means something else on every machine
    /// (and validation would refuse it).
    pub(crate) async fn start(way: EndpointReconciler, registry: &Registry) -> Option<Arc<Self>> {
        let Config { advertise_address: address, advertise_port: port, .. } = registry.config;
        if way == EndpointReconciler::None || address.is_loopback() {
            return None;
        }
        let mut stage = Stage::default();
        if way == EndpointReconciler::Lease {
            // What fails is tried again when it is published.
            stage.servers = leases::renew(store(registry), address, &mut stage.lease).await.ok();
        }
        Some(Arc::new(Self { way, address, port, stage: stage.into() }))
    }

    /// Keeps it one for as long as the registry is there.
    pub(crate) fn follow(self: &Arc<Self>, registry: &Arc<Registry>) {
        let (stop, work) = (registry.stop.clone(), Arc::clone(self).run(Arc::downgrade(registry)));
        tokio::spawn(async move { stop.run_until_cancelled(work).await });
    }

    async fn run(self: Arc<Self>, registry: Weak<Registry>) {
        loop {
            tokio::time::sleep(EVERY).await;
            let Some(registry) = registry.upgrade() else { return };
            self.publish(&registry).await;
        }
    }

    /// Looks whether this server is an endpoint, and who else. What fails is tried again.
    pub(crate) async fn publish(&self, registry: &Registry) {
        if let Err(error) = self.join(registry).await {
            tracing::warn!(%error, "failed to add this server to the endpoints of Service kubernetes");
        }
    }

    async fn join(&self, registry: &Registry) -> Result<()> {
        let mut stage = self.stage.lock().await;
        if stage.is_over {
            return Ok(());
        }
        let servers = match (self.way, stage.servers.take()) {
            (EndpointReconciler::MasterCount(most), _) => Servers::With(self.address.to_string(), most),
            (_, Some(known)) => Servers::All(known),
            _ => Servers::All(leases::renew(store(registry), self.address, &mut stage.lease).await?),
        };
        let plan = Plan { servers, port: self.port, keeps_port: stage.has_begun };
        write(registry, &plan).await?;
        stage.has_begun = true;
        Ok(())
    }

    /// Takes this server out for good, so that nobody is led here any more.
    pub(crate) async fn withdraw(&self, registry: &Registry) {
        let left = tokio::time::timeout(PATIENCE, self.leave(registry)).await;
        let failure = match left {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "store request timed out".to_owned(),
        };
        tracing::warn!(
            error = failure,
            "failed to remove this server from the endpoints of Service kubernetes"
        );
    }

    async fn leave(&self, registry: &Registry) -> Result<()> {
        let mut stage = self.stage.lock().await;
        stage.is_over = true;
        let servers = match self.way {
            EndpointReconciler::MasterCount(_) => Servers::Without(self.address.to_string()),
            _ => Servers::All(leases::end(store(registry), stage.lease.take()).await?),
        };
        write(registry, &Plan { servers, port: self.port, keeps_port: true }).await
    }
}

async fn write(registry: &Registry, plan: &Plan) -> Result<()> {
    let subject = |(group, plural): KindName| {
        let kind = registry.kind(group, "v1", plural).ok()?;
        Some(Subject::new(&kind, "default", "kubernetes", User::server()))
    };
    // Nothing is written of a kind that is not served.
    let endpoints = match subject(ENDPOINTS) {
        Some(subject) => bootstrap::settle(registry, &subject, |found| plan.endpoints(found)).await?,
        None => plan.endpoints(&Value::Null),
    };
    let Some(subject) = subject(SLICES) else { return Ok(()) };
    let found = registry.nearby(SLICES.0, SLICES.1, &subject.namespace, &subject.name).await?;
    if found.is_some_and(|found| text(&found, FAMILY) != text(&plan::slice(&found, &endpoints), FAMILY)) {
        // That cannot be changed.
        registry.delete(&subject, &DeleteOptions::default()).await?;
    }
    bootstrap::settle(registry, &subject, |found| plan::slice(found, &endpoints)).await.map(drop)
}
