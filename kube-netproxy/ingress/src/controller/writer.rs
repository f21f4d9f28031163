//! The proxy's API writes: statuses, and the Services and EndpointSlices of Gateways.

use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::Ingress;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams};
use kube::{Api, Client, Resource};
use kube_ctrl_informer::Key;
use serde_json::{Value, json};

use crate::routing::gateway::{FIELD_MANAGER, StatusUpdate};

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
        let mut succeeded = true;
        for StatusUpdate { resource, key, resource_version: version, status } in statuses {
            let api: Api<DynamicObject> = match key.namespace.as_str() {
                "" => Api::all_with(self.0.clone(), resource),
                namespace => Api::namespaced_with(self.0.clone(), namespace, resource),
            };
            let patch = Patch::Merge(json!({"metadata": {"resourceVersion": version}, "status": status}));
            if let Err(error) = api.patch_status(&key.name, &PatchParams::default(), &patch).await {
                tracing::debug!(kind = resource.kind, object = %key, %error, "failed to update status");
                succeeded = false;
            }
        }
        succeeded
    }

    /// Publishes `addresses` in each Ingress's `status.loadBalancer` where it differs. Returns whether all
    /// patches succeeded.
    pub(crate) async fn update_ingress_statuses(
        &self,
        ingresses: &[Arc<Ingress>],
        addresses: &[IpAddr],
    ) -> bool {
        let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
        let mut succeeded = true;
        for ingress in ingresses.iter().filter(|_| !addresses.is_empty()) {
            let status =
                ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
            if status.into_iter().flatten().filter_map(|entry| entry.ip.as_ref()).eq(&addresses) {
                continue;
            }
            let entries: Vec<_> = addresses.iter().map(|ip| json!({"ip": ip})).collect();
            let patch = Patch::Merge(json!({"status": {"loadBalancer": {"ingress": entries}}}));
            let Key { namespace, name } = Key::of(ingress.as_ref());
            let api = Api::<Ingress>::namespaced(self.0.clone(), &namespace);
            if let Err(error) = api.patch_status(&name, &PatchParams::default(), &patch).await {
                tracing::debug!(namespace, name, %error, "failed to update Ingress status");
                succeeded = false;
            }
        }
        succeeded
    }
}
