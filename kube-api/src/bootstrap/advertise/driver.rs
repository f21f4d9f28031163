//! Periodically reconciles the Endpoints and EndpointSlice of the `kubernetes` Service.

use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use kube_api_http::config::Config;
use kube_api_http::request::DeleteOptions;
use kube_api_http::user::User;
use kube_api_schema::error::Result;
use kube_api_schema::object::text;
use kube_shared_base::Outage;
use kube_shared_base::next_poll;
use kube_store::Store;
use serde_json::Value;
use tokio::sync::Mutex;

use super::plan::{self, AddressUpdate, DesiredEndpoints, ServerAddresses};
use super::{EndpointReconciler, leases};
use crate::bootstrap;
use crate::registry::{Registry, ResourceRequestContext};

/// The interval at which an API server renews its lease and reconciles the endpoints.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(10);
/// The timeout for removing this server from the endpoints at shutdown.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(5);
const ADDRESS_TYPE: &str = "/addressType";
const SLICE_GROUP: &str = "discovery.k8s.io";
const SLICE_PLURAL: &str = "endpointslices";

/// Keeps this API server listed in the endpoints of the `kubernetes` Service.
#[derive(Debug)]
pub(crate) struct EndpointAdvertiser {
    reconciler: EndpointReconciler,
    address: IpAddr,
    port: u16,
    /// The mutex is held during every write of the endpoints, so that no write can re-add this server after
    /// its removal at shutdown.
    state: Mutex<AdvertiserState>,
}

#[derive(Debug, Default)]
struct AdvertiserState {
    lease: Option<i64>,
    /// The server addresses read at startup, kept until they are first published.
    initial_servers: Option<ServerAddresses>,
    phase: Phase,
    outage: Outage,
}

/// The stages of this server's entry in the endpoints.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// No write has succeeded yet. The first one also sets the port.
    #[default]
    Starting,
    /// This server has been listed, and later writes keep the existing port.
    Published,
    /// This server is shutting down, and must not be listed again.
    Withdrawn,
}

/// Returns the store without its encryption layer, because master leases are not API objects and are never
/// encrypted.
pub(crate) fn unencrypted_store(registry: &Registry) -> &dyn Store {
    let store = registry.encrypted.as_ref().map_or(&registry.store, |encrypted| encrypted.inner());
    &**store
}

impl EndpointAdvertiser {
    /// Acquires this server's lease, if leases are used, so that its address can be published. Returns `None`
    /// if the reconciler is disabled or the address is loopback, which other hosts cannot reach and
    /// validation rejects.
    pub(crate) async fn start(reconciler: EndpointReconciler, registry: &Registry) -> Option<Arc<Self>> {
        let Config { advertise_address: address, advertise_port: port, .. } = registry.config;
        if reconciler == EndpointReconciler::None || address.is_loopback() {
            return None;
        }
        let mut state = AdvertiserState::default();
        if reconciler == EndpointReconciler::Lease {
            // A failure here is retried by `publish`.
            state.initial_servers =
                leases::renew(unencrypted_store(registry), address, &mut state.lease).await.ok();
        }
        Some(Arc::new(Self { reconciler, address, port, state: state.into() }))
    }

    /// Spawns a task that reconciles the endpoints periodically until the registry is stopped or dropped.
    pub(crate) fn spawn_reconcile_loop(self: &Arc<Self>, registry: &Arc<Registry>) {
        let stop = registry.stop.clone();
        let work = Arc::clone(self).run(Arc::downgrade(registry));
        registry.tasks.spawn("endpoint reconciler", async move { stop.run_until_cancelled(work).await });
    }

    async fn run(self: Arc<Self>, registry: Weak<Registry>) {
        loop {
            tokio::time::sleep_until(next_poll(RECONCILE_INTERVAL)).await;
            let Some(registry) = registry.upgrade() else { return };
            self.publish(&registry).await;
        }
    }

    /// Reconciles the endpoints with this server and the other live servers. A failure is logged and retried
    /// in the next interval.
    pub(crate) async fn publish(&self, registry: &Registry) {
        let published = self.try_publish(registry).await;
        let outage = &mut self.state.lock().await.outage;
        match published {
            Ok(()) => outage.recovered(),
            Err(error) => outage.failed("add this server to the endpoints of Service kubernetes", &error),
        }
    }

    async fn try_publish(&self, registry: &Registry) -> Result<()> {
        let mut state = self.state.lock().await;
        if state.phase == Phase::Withdrawn {
            return Ok(());
        }

        let servers = if let EndpointReconciler::MasterCount(max_servers) = self.reconciler {
            AddressUpdate::Add { own: self.address.to_string(), max_servers }
        } else {
            AddressUpdate::Replace(self.live_servers(registry, &mut state).await?)
        };
        let keeps_port = state.phase == Phase::Published;
        write_endpoints(registry, &DesiredEndpoints { servers, port: self.port, keeps_port }).await?;
        state.phase = Phase::Published;
        Ok(())
    }

    /// Returns the servers that hold a lease, after renewing this server's unless `start` has just acquired it.
    async fn live_servers(
        &self,
        registry: &Registry,
        state: &mut AdvertiserState,
    ) -> Result<ServerAddresses> {
        match state.initial_servers.take() {
            Some(addresses) => Ok(addresses),
            None => leases::renew(unencrypted_store(registry), self.address, &mut state.lease).await,
        }
    }

    /// Permanently removes this server from the endpoints, so that clients are no longer routed to it.
    pub(crate) async fn withdraw(&self, registry: &Registry) {
        let result = tokio::time::timeout(WITHDRAW_TIMEOUT, self.try_withdraw(registry)).await;
        let failure = match result {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => "store request timed out".to_owned(),
        };
        tracing::warn!(
            error = failure,
            "failed to remove this server from the endpoints of Service kubernetes"
        );
    }

    async fn try_withdraw(&self, registry: &Registry) -> Result<()> {
        let mut state = self.state.lock().await;
        state.phase = Phase::Withdrawn;
        let servers = match self.reconciler {
            EndpointReconciler::MasterCount(_) => AddressUpdate::Remove(self.address.to_string()),
            _ => {
                AddressUpdate::Replace(leases::revoke(unencrypted_store(registry), state.lease.take()).await?)
            }
        };
        write_endpoints(registry, &DesiredEndpoints { servers, port: self.port, keeps_port: true }).await
    }
}

async fn write_endpoints(registry: &Registry, plan: &DesiredEndpoints) -> Result<()> {
    // The EndpointSlice mirrors the Endpoints, so they are computed even if they are not served.
    let endpoints = match service_subject(registry, "", "endpoints") {
        Some(subject) => {
            bootstrap::create_or_update(registry, &subject, |existing| plan.endpoints(existing)).await?
        }
        None => plan.endpoints(&Value::Null),
    };

    let Some(subject) = service_subject(registry, SLICE_GROUP, SLICE_PLURAL) else { return Ok(()) };
    let existing = registry.get_cached(SLICE_GROUP, SLICE_PLURAL, &subject.namespace, &subject.name).await?;
    if let Some(existing) = existing
        && text(&existing, ADDRESS_TYPE) != text(&plan::slice(&existing, &endpoints), ADDRESS_TYPE)
    {
        // `addressType` is immutable, so the EndpointSlice must be recreated.
        registry.delete(&subject, &DeleteOptions::default()).await?;
    }
    bootstrap::create_or_update(registry, &subject, |existing| plan::slice(existing, &endpoints)).await?;
    Ok(())
}

/// Returns the context for writing `default/kubernetes`, or `None` if the resource is not served.
fn service_subject(registry: &Registry, group: &str, plural: &str) -> Option<ResourceRequestContext> {
    let kind = registry.kind(group, "v1", plural).ok()?;
    Some(ResourceRequestContext::new(&kind, "default", "kubernetes", User::server()))
}
