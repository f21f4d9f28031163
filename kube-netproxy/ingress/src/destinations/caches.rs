//! The informers that destinations are checked against.

use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use kube_ctrl_informer::{Informer, Key};

use crate::Found;

/// The index of slices by `namespace/service`.
const BY_SERVICE: &str = "service";

/// The objects that say what is behind an address.
#[derive(Debug, Clone)]
pub(crate) struct Caches {
    pub(crate) services: Informer<Service>,
    pub(crate) slices: Informer<EndpointSlice>,
    pub(crate) namespaces: Informer<Namespace>,
    pub(crate) policies: Informer<NetworkPolicy>,
}

impl Default for Caches {
    fn default() -> Self {
        let slices = Informer::<EndpointSlice>::default();
        slices.index(BY_SERVICE, |slice| {
            let namespace = slice.metadata.namespace.as_deref().unwrap_or_default();
            let service = slice.labels().get("kubernetes.io/service-name");
            service.iter().map(|service| format!("{namespace}/{service}")).collect()
        });
        Self {
            slices,
            services: Informer::default(),
            namespaces: Informer::default(),
            policies: Informer::default(),
        }
    }
}

impl Caches {
    pub(crate) fn find(&self, namespace: &str, name: &str) -> Found {
        let slices = self.slices.by_index(BY_SERVICE, &format!("{namespace}/{name}"));
        (self.services.get(&Key::new(namespace, name)), slices)
    }
}
