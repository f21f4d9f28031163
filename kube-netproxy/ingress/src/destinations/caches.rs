//! The informer caches used to decide whether a namespace may make the proxy connect to an address.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Namespace, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::ResourceExt;
use kube_ctrl_informer::{Field, Informer, Key};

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

    /// Returns the endpoints in the cluster's network whose owner only the pods can tell: those of slices that look
    /// hand-written, and those that several namespaces claim. Most clusters have none.
    pub(crate) fn unverified_ips(&self, config: &Config) -> HashSet<IpAddr> {
        let mut unverified = HashSet::new();
        if self.policies.count() == 0 {
            return unverified;
        }

        let is_internal = |ip: &IpAddr| config.cluster_networks.iter().any(|range| range.contains(ip));
        let services = self.services.list();
        let mut claimants = HashMap::new();
        for service in &services {
            let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
            for slice in self.find(namespace, &service.name_any()).1 {
                let is_generated = follows_selector(service, &slice) && has_local_targets(&slice);
                for ip in endpoint_ips(&slice).filter(is_internal) {
                    if !is_generated || *claimants.entry(ip).or_insert(namespace) != namespace {
                        unverified.insert(ip);
                    }
                }
            }
        }
        unverified
    }
}

/// Whether each endpoint refers to an object of the slice's namespace, as those of the controller do.
fn has_local_targets(slice: &EndpointSlice) -> bool {
    let mut targets = slice.endpoints.items().iter().map(|endpoint| endpoint.target_ref.as_ref());
    targets.all(|target| target.is_some_and(|target| target.namespace == slice.metadata.namespace))
}
