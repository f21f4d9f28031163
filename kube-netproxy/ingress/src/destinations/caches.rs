//! The informer caches used to decide whether a namespace may make the proxy connect to an address.

use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use kube_ctrl_informer::{Informer, Key};

use crate::ServiceWithSlices;

/// Name of the index of EndpointSlices by `namespace/service`.
const BY_SERVICE: &str = "service";

/// Informers for the Services, EndpointSlices, Namespaces and NetworkPolicies that determine what an address
/// belongs to.
#[derive(Debug, Clone)]
pub(crate) struct DestinationInformers {
    pub(crate) services: Informer<Service>,
    pub(crate) slices: Informer<EndpointSlice>,
    pub(crate) namespaces: Informer<Namespace>,
    pub(crate) policies: Informer<NetworkPolicy>,
}

impl Default for DestinationInformers {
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

impl DestinationInformers {
    pub(crate) fn find(&self, namespace: &str, name: &str) -> ServiceWithSlices {
        let slices = self.slices.by_index(BY_SERVICE, &format!("{namespace}/{name}"));
        (self.services.get(&Key::new(namespace, name)), slices)
    }
}
