//! What the proxy writes into the cluster.

use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::networking::v1::Ingress;
use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams};
use kube::{Api, Client, Resource};
use kube_ctrl_informer::Key;
use serde_json::{Value, json};

use crate::gateway::{MANAGER, Write};

pub(crate) struct Writer(pub(crate) Client);

impl Writer {
    fn beside<K: Resource<DynamicType = ()>>(&self, key: &Key) -> Api<DynamicObject> {
        Api::namespaced_with(self.0.clone(), &key.namespace, &ApiResource::erase::<K>(&()))
    }

    pub(crate) async fn apply<K: Resource<DynamicType = ()>>(
        &self,
        key: &Key,
        object: Value,
    ) -> kube::Result<()> {
        self.beside::<K>(key)
            .patch(&key.name, &PatchParams::apply(MANAGER).force(), &Patch::Apply(object))
            .await
            .map(drop)
    }

    pub(crate) async fn delete<K: Resource<DynamicType = ()>>(&self, key: &Key) -> kube::Result<()> {
        self.beside::<K>(key).delete(&key.name, &DeleteParams::default()).await.map(drop)
    }

    /// Writes what is said about Gateways and their routes; says whether that worked.
    pub(crate) async fn write(&self, statuses: &[Write]) -> bool {
        let mut worked = true;
        for Write { resource, key, version, status } in statuses {
            let api: Api<DynamicObject> = match key.namespace.as_str() {
                "" => Api::all_with(self.0.clone(), resource),
                namespace => Api::namespaced_with(self.0.clone(), namespace, resource),
            };
            let patch = Patch::Merge(json!({"metadata": {"resourceVersion": version}, "status": status}));
            if let Err(error) = api.patch_status(&key.name, &PatchParams::default(), &patch).await {
                tracing::debug!(kind = resource.kind, object = %key, %error, "failed to update status");
                worked = false;
            }
        }
        worked
    }

    /// Writes into each status where the Ingress answers, if it is not there; says whether that worked.
    pub(crate) async fn tell(&self, ingresses: &[Arc<Ingress>], addresses: &[IpAddr]) -> bool {
        let addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
        let mut worked = true;
        for ingress in ingresses.iter().filter(|_| !addresses.is_empty()) {
            let status =
                ingress.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
            if status.into_iter().flatten().filter_map(|point| point.ip.as_ref()).eq(&addresses) {
                continue;
            }
            let points: Vec<_> = addresses.iter().map(|ip| json!({"ip": ip})).collect();
            let patch = Patch::Merge(json!({"status": {"loadBalancer": {"ingress": points}}}));
            let Key { namespace, name } = Key::of(ingress.as_ref());
            let api = Api::<Ingress>::namespaced(self.0.clone(), &namespace);
            if let Err(error) = api.patch_status(&name, &PatchParams::default(), &patch).await {
                tracing::debug!(namespace, name, %error, "failed to update Ingress status");
                worked = false;
            }
        }
        worked
    }
}
