//! An in-memory cloud provider for tests.

use super::{CloudError, CloudProvider, Instance, Instances, LoadBalancers, Route, Routes};
use async_trait::async_trait;
use k8s_openapi::api::core::v1::{LoadBalancerIngress, LoadBalancerStatus, Node, Service};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// A fake, in-memory cloud provider. Every call succeeds immediately unless a failure was injected.
///
/// Its instances are those added with [`MemoryCloud::start`]. Load balancers get IPs from the documentation range
/// 203.0.113.0/24.
#[doc(alias = "FakeCloud")]
#[derive(Debug, Default)]
pub struct MemoryCloud {
    state: Mutex<MemoryCloudState>,
}

#[derive(Debug, Default)]
struct MemoryCloudState {
    instances: BTreeMap<String, Instance>,
    balancers: BTreeMap<String, BTreeSet<String>>,
    /// The last octet of each load balancer's IP.
    octets: BTreeMap<String, u8>,
    routes: BTreeSet<Route>,
    failures: VecDeque<CloudError>,
}

impl MemoryCloudState {
    /// Returns the last octet of a load balancer's IP, or a free one if it has none yet.
    fn octet_for(&self, key: &str) -> Option<u8> {
        if let Some(octet) = self.octets.get(key) {
            return Some(*octet);
        }
        (1..=254).find(|octet| !self.octets.values().any(|taken| taken == octet))
    }
}

impl MemoryCloud {
    /// Adds or replaces the instance of the named node.
    pub fn start(&self, node: &str, instance: Instance) {
        self.state.lock().instances.insert(node.to_owned(), instance);
    }

    /// Removes a node's instance.
    pub fn stop(&self, node: &str) {
        self.state.lock().instances.remove(node);
    }

    /// Injects failures: the next calls return these errors, one each.
    pub fn fail(&self, failures: impl IntoIterator<Item = CloudError>) {
        self.state.lock().failures.extend(failures);
    }

    /// The nodes behind each load balancer, by `NAMESPACE/NAME` of its service.
    pub fn balancers(&self) -> BTreeMap<String, BTreeSet<String>> {
        self.state.lock().balancers.clone()
    }

    /// The existing routes.
    pub fn known_routes(&self) -> BTreeSet<Route> {
        self.state.lock().routes.clone()
    }

    /// Runs an operation on the fake cloud's state, or returns the next injected failure instead.
    fn run_or_fail<T>(&self, operation: impl FnOnce(&mut MemoryCloudState) -> T) -> Result<T, CloudError> {
        let mut state = self.state.lock();
        match state.failures.pop_front() {
            Some(failure) => Err(failure),
            None => Ok(operation(&mut state)),
        }
    }
}

impl CloudProvider for MemoryCloud {
    fn name(&self) -> &str {
        "memory"
    }

    fn instances(&self) -> Option<&dyn Instances> {
        Some(self)
    }

    fn load_balancers(&self) -> Option<&dyn LoadBalancers> {
        Some(self)
    }

    fn routes(&self) -> Option<&dyn Routes> {
        Some(self)
    }
}

#[async_trait]
impl Instances for MemoryCloud {
    async fn find(&self, node: &Node) -> Result<Option<Instance>, CloudError> {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        self.run_or_fail(|state| state.instances.get(name).cloned())
    }
}

fn key(service: &Service) -> String {
    crate::runner::Key::of(service).to_string()
}

#[async_trait]
impl LoadBalancers for MemoryCloud {
    async fn ensure(&self, service: &Service, nodes: &[Arc<Node>]) -> Result<LoadBalancerStatus, CloudError> {
        let names = nodes.iter().filter_map(|node| node.metadata.name.clone()).collect();
        let octet = self.run_or_fail(|state| {
            let octet = state.octet_for(&key(service))?;
            state.octets.insert(key(service), octet);
            state.balancers.insert(key(service), names);
            Some(octet)
        })?;
        let octet =
            octet.ok_or_else(|| CloudError::Failed("no free load balancer IP in 203.0.113.0/24".into()))?;
        let ingress =
            LoadBalancerIngress { ip: Some(format!("203.0.113.{octet}")), ..LoadBalancerIngress::default() };
        Ok(LoadBalancerStatus { ingress: Some(vec![ingress]) })
    }

    async fn remove(&self, service: &Service) -> Result<(), CloudError> {
        self.run_or_fail(|state| {
            state.balancers.remove(&key(service));
            state.octets.remove(&key(service));
        })
    }
}

#[async_trait]
impl Routes for MemoryCloud {
    async fn list(&self) -> Result<Vec<Route>, CloudError> {
        self.run_or_fail(|state| state.routes.iter().cloned().collect())
    }

    async fn create(&self, route: &Route) -> Result<(), CloudError> {
        self.run_or_fail(|state| {
            state.routes.insert(route.clone());
        })
    }

    async fn delete(&self, route: &Route) -> Result<(), CloudError> {
        self.run_or_fail(|state| {
            state.routes.remove(route);
        })
    }
}
