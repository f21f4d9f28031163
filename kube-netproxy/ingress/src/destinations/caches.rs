//! The informer caches used to decide whether a namespace may make the proxy connect to an address.

use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use kube_ctrl_informer::{Informer, Key};

use super::index::{endpoint_ips, follows_selector};
use super::pods::PodsByIp;
use crate::gateway::{GatewayApiObject, ReferenceGrantSpec};
use crate::{Config, ServiceWithSlices};

/// Name of the index of EndpointSlices by `namespace/service`.
const BY_SERVICE: &str = "service";

/// Informers for the objects that determine what an address belongs to, and who may reach it.
#[derive(Debug, Clone)]
pub(crate) struct DestinationInformers {
    pub(crate) services: Informer<Service>,
    pub(crate) slices: Informer<EndpointSlice>,
    pub(crate) namespaces: Informer<Namespace>,
    pub(crate) policies: Informer<NetworkPolicy>,
    pub(crate) grants: Informer<GatewayApiObject<ReferenceGrantSpec>>,
    /// Empty unless a [`PodWatch`](super::PodWatch) runs.
    pub(crate) pods: PodsByIp,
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
            grants: Informer::default(),
            pods: PodsByIp::default(),
        }
    }
}

impl DestinationInformers {
    pub(crate) fn find(&self, namespace: &str, name: &str) -> ServiceWithSlices {
        let slices = self.slices.by_index(BY_SERVICE, &format!("{namespace}/{name}"));
        (self.services.get(&Key::new(namespace, name)), slices)
    }

    /// Whether a manually managed endpoint may be an isolated pod.
    pub(crate) fn needs_pods(&self, config: &Config) -> bool {
        let is_internal =
            |ip: std::net::IpAddr| config.cluster_networks.iter().any(|range| range.contains(&ip));
        let names_pod = |service: &Service| {
            let (_, slices) = self.find(&service.namespace().unwrap_or_default(), &service.name_any());
            slices
                .iter()
                .any(|slice| !follows_selector(service, slice) && endpoint_ips(slice).any(is_internal))
        };
        self.policies.count() > 0 && self.services.list().iter().any(|service| names_pod(service))
    }
}
