//! The proxy's API writes: statuses, and the Services and EndpointSlices of Gateways.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::networking::v1::Ingress;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams};
use kube::{Api, Client, Resource};
use kube_ctrl_informer::Key;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::routing::gateway::{FIELD_MANAGER, StatusUpdate};

/// The time after which the other statuses of a namespace are left to the next round, since no route changes meanwhile.
const TIME_PER_NAMESPACE: Duration = Duration::from_millis(500);
const STATUS_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct ApiWriter(pub(crate) Client);

impl ApiWriter {
    fn api_for<K: Resource<DynamicType = ()>>(&self, key: &Key) -> Api<DynamicObject> {
        Api::namespaced_with(self.0.clone(), &key.namespace, &ApiResource::erase::<K>(&()))
    }

    pub(crate) async fn apply<K: Resource<DynamicType = ()>>(
        &self,
        key: &Key,
        object: Value,
    ) -> kube::Result<()> {
        self.api_for::<K>(key)
            .patch(&key.name, &PatchParams::apply(FIELD_MANAGER).force(), &Patch::Apply(object))
            .await
            .map(drop)
    }

    pub(crate) async fn delete<K: Resource<DynamicType = ()>>(&self, key: &Key) -> kube::Result<()> {
        self.api_for::<K>(key).delete(&key.name, &DeleteParams::default()).await.map(drop)
    }

    /// Patches the statuses of GatewayClasses, Gateways and routes. Returns whether all patches succeeded.
    pub(crate) async fn update_gateway_statuses(&self, statuses: &[StatusUpdate]) -> bool {
        let mut round = StatusRound::default();
        for StatusUpdate { resource, key, resource_version: version, status } in statuses {
            let api: Api<DynamicObject> = match key.namespace.as_str() {
                "" => Api::all_with(self.0.clone(), resource),
                namespace => Api::namespaced_with(self.0.clone(), namespace, resource),
            };
            let patch = Patch::Merge(json!({"metadata": {"resourceVersion": version}, "status": status}));
            round
                .write(&resource.kind, key, api.patch_status(&key.name, &PatchParams::default(), &patch))
                .await;
        }
        !round.is_incomplete
    }

    /// Publishes `addresses` in each Ingress's `status.loadBalancer` where it differs. Returns whether all
    /// patches succeeded.
    pub(crate) async fn update_ingress_statuses(
        &self,
        ingresses: &[Arc<Ingress>],
        addresses: &[IpAddr],
    ) -> bool {
        let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
        let mut round = StatusRound::default();
        for ingress in ingresses.iter().filter(|_| !addresses.is_empty()) {
            let status =
                ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
            if status.into_iter().flatten().filter_map(|entry| entry.ip.as_ref()).eq(&addresses) {
                continue;
            }
            let entries: Vec<_> = addresses.iter().map(|ip| json!({"ip": ip})).collect();
            let patch = Patch::Merge(json!({"status": {"loadBalancer": {"ingress": entries}}}));
            let key = Key::of(ingress.as_ref());
            let api = Api::<Ingress>::namespaced(self.0.clone(), &key.namespace);
            round.write("Ingress", &key, api.patch_status(&key.name, &PatchParams::default(), &patch)).await;
        }
        !round.is_incomplete
    }
}

/// The status writes between two rebuilds of the routes.
#[derive(Default)]
struct StatusRound {
    /// The time that the writes of each namespace have taken.
    spent: HashMap<String, Duration>,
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
