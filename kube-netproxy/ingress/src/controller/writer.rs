//! The proxy's API writes: statuses, and the Services and EndpointSlices of Gateways.

use std::collections::HashMap;
use std::fmt::Debug;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::networking::v1::Ingress;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams};
use kube::{Api, Client, Resource};
use kube_ctrl_informer::Key;
use serde::Serialize;
use serde_json::json;
use tokio::time::{Instant, timeout};

use crate::routing::gateway::{FIELD_MANAGER, StatusUpdate};

/// The time that the status writes of one namespace may take in a round. No routes are rebuilt meanwhile, so the
/// remaining writes are left to the next round.
const TIME_PER_NAMESPACE: Duration = Duration::from_millis(500);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

/// Writes objects and statuses to the API server.
pub(crate) struct ApiWriter {
    client: Client,
}

impl ApiWriter {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }

    /// Creates or updates an object by server-side apply, taking over any conflicting fields.
    pub(crate) async fn apply<K: Resource<DynamicType = ()> + Serialize + Debug>(
        &self,
        key: &Key,
        object: K,
    ) -> kube::Result<()> {
        let params = PatchParams::apply(FIELD_MANAGER).force();
        self.api_for::<K>(key).patch(&key.name, &params, &Patch::Apply(object)).await?;
        Ok(())
    }

    pub(crate) async fn delete<K: Resource<DynamicType = ()>>(&self, key: &Key) -> kube::Result<()> {
        self.api_for::<K>(key).delete(&key.name, &DeleteParams::default()).await?;
        Ok(())
    }

    /// Patches the statuses of GatewayClasses, Gateways and routes. Returns whether all patches succeeded.
    pub(crate) async fn update_gateway_statuses(&self, statuses: &[StatusUpdate]) -> bool {
        let params = PatchParams::default();
        let mut round = StatusRound::default();

        for StatusUpdate { resource, key, resource_version, status } in statuses {
            let api: Api<DynamicObject> = match key.namespace.as_str() {
                "" => Api::all_with(self.client.clone(), resource),
                namespace => Api::namespaced_with(self.client.clone(), namespace, resource),
            };

            // A merge patch replaces whole lists, so the version protects what other controllers added meanwhile.
            let patch =
                Patch::Merge(json!({"metadata": {"resourceVersion": resource_version}, "status": status}));
            round.write(&resource.kind, key, api.patch_status(&key.name, &params, &patch)).await;
        }
        !round.is_incomplete
    }

    /// Publishes `addresses`, if there are any, in each Ingress's `status.loadBalancer` where it differs. Returns
    /// whether all patches succeeded.
    pub(crate) async fn update_ingress_statuses(
        &self,
        ingresses: &[Arc<Ingress>],
        addresses: &[IpAddr],
    ) -> bool {
        if addresses.is_empty() {
            return true;
        }

        let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
        let entries: Vec<_> = addresses.iter().map(|ip| json!({"ip": ip})).collect();
        let patch = Patch::Merge(json!({"status": {"loadBalancer": {"ingress": entries}}}));
        let params = PatchParams::default();

        let mut round = StatusRound::default();
        for ingress in ingresses {
            if has_addresses(ingress, &addresses) {
                continue;
            }

            let key = Key::of(ingress.as_ref());
            let api = Api::<Ingress>::namespaced(self.client.clone(), &key.namespace);
            round.write("Ingress", &key, api.patch_status(&key.name, &params, &patch)).await;
        }
        !round.is_incomplete
    }

    fn api_for<K: Resource<DynamicType = ()>>(&self, key: &Key) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), &key.namespace, &ApiResource::erase::<K>(&()))
    }
}

/// Whether the status of an Ingress lists exactly these IP addresses, in this order.
fn has_addresses(ingress: &Ingress, addresses: &[String]) -> bool {
    let entries =
        ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_deref());
    entries.unwrap_or_default().iter().filter_map(|entry| entry.ip.as_ref()).eq(addresses)
}

/// The status writes between two rebuilds of the routes.
#[derive(Default)]
struct StatusRound {
    /// The time that the writes of each namespace have taken.
    spent: HashMap<String, Duration>,
    /// Whether a write failed or was skipped.
    is_incomplete: bool,
}

impl StatusRound {
    /// Sends a patch, unless the object's namespace has used up its time.
    async fn write<T>(&mut self, kind: &str, key: &Key, patch: impl Future<Output = kube::Result<T>>) {
        let spent = self.spent.entry(key.namespace.clone()).or_default();
        if *spent >= TIME_PER_NAMESPACE {
            self.is_incomplete = true;
            return;
        }

        let started = Instant::now();
        let result = timeout(STATUS_TIMEOUT, patch).await;
        *spent += started.elapsed();
        match result {
            Ok(Ok(_)) => return,
            Ok(Err(error)) => tracing::debug!(kind, object = %key, %error, "failed to update status"),
            Err(_) => tracing::debug!(kind, object = %key, "timed out updating status"),
        }
        self.is_incomplete = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn many_statuses_of_one_namespace_do_not_delay_the_next_rebuild() {
        let mut round = StatusRound::default();
        let mut written = Vec::new();
        for namespace in std::iter::repeat_n("a", 1000).chain(["b"]) {
            let patch = async {
                tokio::time::sleep(TIME_PER_NAMESPACE / 2).await;
                written.push(namespace);
                Ok(())
            };
            round.write("Ingress", &Key::new(namespace, "web"), patch).await;
        }
        assert_eq!((written, round.is_incomplete), (vec!["a", "a", "b"], true));
    }
}
