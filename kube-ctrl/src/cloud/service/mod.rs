//! Provisions cloud load balancers for Services of type `LoadBalancer`.

mod address_owner;
mod plan;

use super::on_nodes::{NodeBalancers, Placement};
use super::{CloudConfig, CloudError, CloudProvider};
use crate::error::Result;
use crate::objects::services::is_on_nodes;
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{LoadBalancerStatus, Node, Service, ServiceSpec};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use address_owner::AddressOwners;
pub use address_owner::foreign_address_manager;
pub(super) use plan::{event, plan_service};

/// The finalizer that keeps a Service until its load balancer is deleted.
pub(super) const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";
/// The node label that excludes a node from load balancer backends.
const EXCLUDE_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The taint on a node that the cluster autoscaler is about to delete.
const TO_BE_DELETED_TAINT: &str = "ToBeDeletedByClusterAutoscaler";
/// The bounds of the exponential backoff after a cloud provider error.
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(5);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(300);

/// The controller `service-lb-controller`: provisions a cloud load balancer for each Service of type `LoadBalancer`
/// that has no `loadBalancerClass`.
#[derive(Debug)]
pub struct ServiceController {
    services: Informer<Service>,
    nodes: Informer<Node>,
    cloud: Arc<dyn CloudProvider>,
    on_nodes: Option<NodeBalancers>,
    address_owners: Option<AddressOwners>,
    cache: Mutex<HashMap<Key, CachedLoadBalancer>>,
}

/// The Service and node configuration that was last applied to a load balancer successfully, and the number
/// of failures since then.
#[derive(Debug, Default)]
struct CachedLoadBalancer {
    applied: Option<LoadBalancerInputs>,
    failures: u32,
}

/// The inputs that determine a load balancer's configuration.
#[derive(Clone, Debug, PartialEq)]
struct LoadBalancerInputs {
    uid: Option<String>,
    spec: Option<ServiceSpec>,
    annotations: Option<BTreeMap<String, String>>,
    nodes: BTreeSet<String>,
}

/// The state of a Service's load balancer.
#[derive(Debug)]
#[non_exhaustive]
pub enum LoadBalancerReconcileInput {
    /// The Service needs its finalizer before a load balancer is created.
    Unprotected(Arc<Service>),
    /// The cloud provider was called to create or update the load balancer.
    Balanced {
        /// The Service that owns the load balancer.
        service: Arc<Service>,
        /// The load balancer's status, or the provider's error.
        answer: std::result::Result<LoadBalancerStatus, CloudError>,
        /// Whether the load balancer has at least one backend node.
        has_nodes: bool,
        /// Whether only the nodes have changed since the load balancer was created.
        is_update: bool,
        /// The delay before a failure is retried.
        retry: Duration,
    },
    /// The cloud provider was asked to delete the load balancer.
    Removed {
        /// The Service whose load balancer is being deleted.
        service: Arc<Service>,
        /// The result of the deletion.
        answer: std::result::Result<(), CloudError>,
        /// The delay before a failure is retried.
        retry: Duration,
    },
    /// The load balancer is at the nodes' own addresses.
    OnNodes(Arc<Service>, Placement),
    /// The status has the nodes' addresses, and must lose them.
    LeavingNodes(Arc<Service>),
    /// The named field manager has replaced the addresses, and the provider has released its own.
    Yielded(Arc<Service>, String),
}

pub(super) fn wants_load_balancer(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    service.metadata.deletion_timestamp.is_none()
        && spec.is_some_and(|spec| {
            spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none()
        })
}

fn has_finalizer(service: &Service) -> bool {
    service.metadata.finalizers.iter().flatten().any(|name| name == FINALIZER)
}

/// Whether a node is a load balancer backend. Nodes that are not ready stay included, since load balancers do
/// their own health checks.
pub(super) fn is_backend_node(node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    let excluded = labels.is_some_and(|labels| labels.contains_key(EXCLUDE_LABEL));
    let is_to_be_deleted =
        crate::objects::nodes::taints(node).iter().any(|taint| taint.key == TO_BE_DELETED_TAINT);
    !excluded && !is_to_be_deleted && node.metadata.deletion_timestamp.is_none()
}

impl ServiceController {
    /// Creates the controller for a cloud provider's load balancers. [`attach`](super::attach) does this too; call it
    /// for a provider that is built from an informer, such as [`LocalBalancers`](super::LocalBalancers).
    pub fn new(informers: &Arc<Informers>, cloud: Arc<dyn CloudProvider>, config: &CloudConfig) -> Self {
        let mut controller = Self {
            services: informers.get(),
            nodes: informers.get(),
            cloud,
            on_nodes: None,
            address_owners: None,
            cache: Mutex::default(),
        };
        if config.load_balancers_on_nodes {
            controller.on_nodes = Some(NodeBalancers::new(informers));
        }
        if config.yield_load_balancers {
            controller.address_owners = Some(AddressOwners::new(informers.client()));
        }
        controller
    }

    async fn foreign_manager(&self, key: &Key, service: &Service) -> Result<Option<String>> {
        match &self.address_owners {
            Some(owners) if wants_load_balancer(service) => owners.foreign(key, service).await,
            _ => Ok(None),
        }
    }

    /// Removes our load balancer of a Service whose addresses another field manager has written.
    async fn yield_to(
        &self,
        manager: String,
        key: &Key,
        service: Arc<Service>,
    ) -> Option<LoadBalancerReconcileInput> {
        if !has_finalizer(&service) {
            return None;
        }

        let answer = self.cloud.load_balancers()?.remove(&service).await;
        let retry = self.record_result(key, None, &answer);
        Some(match answer {
            Ok(()) | Err(CloudError::ImplementedElsewhere) => {
                LoadBalancerReconcileInput::Yielded(service, manager)
            }
            Err(_) => LoadBalancerReconcileInput::Removed { service, answer, retry },
        })
    }

    /// Returns `None` for a Service that neither has nor gets the nodes' addresses.
    async fn observe_on_nodes(&self, key: &Key, service: Arc<Service>) -> Option<LoadBalancerReconcileInput> {
        let placement = match &self.on_nodes {
            Some(nodes) if wants_load_balancer(&service) => nodes.place(&service),
            _ => None,
        };

        if is_on_nodes(&service) {
            return Some(match placement {
                None => LoadBalancerReconcileInput::LeavingNodes(service),
                Some(_) if !has_finalizer(&service) => LoadBalancerReconcileInput::Unprotected(service),
                Some(placement) => LoadBalancerReconcileInput::OnNodes(service, placement),
            });
        }

        // A new Service gets its finalizer on the ordinary path, which also checks for another implementation.
        let placement = placement?;
        if !has_finalizer(&service) {
            return None;
        }

        // The provider may have given the Service an address, which it no longer needs.
        if let Some(balancers) = self.cloud.load_balancers() {
            let answer = balancers.remove(&service).await;
            let retry = self.record_result(key, None, &answer);
            if answer.as_ref().is_err_and(|error| *error != CloudError::ImplementedElsewhere) {
                return Some(LoadBalancerReconcileInput::Removed { service, answer, retry });
            }
        }
        Some(LoadBalancerReconcileInput::OnNodes(service, placement))
    }

    /// Records the result of a cloud provider call, and returns the retry delay to use if it failed.
    fn record_result<T>(
        &self,
        key: &Key,
        desired: Option<LoadBalancerInputs>,
        result: &std::result::Result<T, CloudError>,
    ) -> Duration {
        let mut cache = self.cache.lock();
        let cached = cache.entry(key.clone()).or_default();
        match result {
            Err(CloudError::RetryAfter(_, after)) => return *after,
            Err(CloudError::Failed(_)) => cached.failures += 1,
            // The Service loses its addresses, so even its previous configuration would have to be applied again.
            Err(CloudError::Revoked(_)) => {
                cached.applied = None;
                cached.failures += 1;
            }
            // The provider has nothing left to do until the inputs change.
            Ok(_) | Err(CloudError::ImplementedElsewhere) => {
                *cached = CachedLoadBalancer { applied: desired, failures: 0 };
            }
        }

        let factor = 2u32.saturating_pow(cached.failures.saturating_sub(1));
        INITIAL_RETRY_DELAY.saturating_mul(factor).min(MAX_RETRY_DELAY)
    }

    fn is_implemented_elsewhere(&self, service: &Service) -> bool {
        self.cloud.load_balancers().is_some_and(|balancers| balancers.is_implemented_elsewhere(service))
    }

    async fn ensure_load_balancer(
        &self,
        key: &Key,
        service: Arc<Service>,
    ) -> Option<LoadBalancerReconcileInput> {
        let nodes: Vec<Arc<Node>> =
            self.nodes.list().into_iter().filter(|node| is_backend_node(node)).collect();
        let desired = LoadBalancerInputs {
            uid: service.metadata.uid.clone(),
            spec: service.spec.clone(),
            annotations: service.metadata.annotations.clone(),
            nodes: nodes.iter().filter_map(|node| node.metadata.name.clone()).collect(),
        };

        let applied = self.cache.lock().get(key).and_then(|cached| cached.applied.clone());
        if applied.as_ref() == Some(&desired) {
            return None;
        }

        // A change of only the nodes has Events of its own.
        let is_update = applied
            .is_some_and(|applied| LoadBalancerInputs { nodes: desired.nodes.clone(), ..applied } == desired);
        let result = self.cloud.load_balancers()?.ensure(&service, &nodes).await;
        let retry = self.record_result(key, Some(desired), &result);
        Some(LoadBalancerReconcileInput::Balanced {
            service,
            answer: result,
            has_nodes: !nodes.is_empty(),
            is_update,
            retry,
        })
    }

    async fn remove_load_balancer(
        &self,
        key: &Key,
        service: Arc<Service>,
    ) -> Option<LoadBalancerReconcileInput> {
        let answer = self.cloud.load_balancers()?.remove(&service).await;
        let retry = self.record_result(key, None, &answer);
        Some(LoadBalancerReconcileInput::Removed { service, answer, retry })
    }
}

impl Reconcile for ServiceController {
    type View = LoadBalancerReconcileInput;

    fn name(&self) -> &'static str {
        "service-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Service>();
        if let Some(on_nodes) = &self.on_nodes {
            on_nodes.wire(wiring);
        }

        let services = self.services.clone();
        wiring.watch::<Node>(move |change| {
            let was_backend = change.old.as_deref().is_some_and(is_backend_node);
            let is_backend = change.new.as_deref().is_some_and(is_backend_node);
            if was_backend == is_backend {
                return Vec::new();
            }
            let balanced = services.list().into_iter().filter(|service| wants_load_balancer(service));
            balanced.map(|service| Key::of(service.as_ref())).collect()
        });
    }

    /// Reads the Service, and calls the cloud provider if the Service or the nodes have changed since the
    /// last successful call.
    async fn observe(&self, key: &Key) -> Result<Option<LoadBalancerReconcileInput>> {
        let Some(service) = self.services.get(key) else {
            self.cache.lock().remove(key);
            if let Some(owners) = &self.address_owners {
                owners.forget(key);
            }
            return Ok(None);
        };
        if let Some(manager) = self.foreign_manager(key, &service).await? {
            return Ok(self.yield_to(manager, key, service).await);
        }
        if let Some(view) = self.observe_on_nodes(key, service.clone()).await {
            return Ok(Some(view));
        }

        // The finalizer is added before the provider is first called, so a Service without it has nothing to remove.
        if !has_finalizer(&service) {
            if !wants_load_balancer(&service) || self.is_implemented_elsewhere(&service) {
                return Ok(None);
            }
            return Ok(Some(LoadBalancerReconcileInput::Unprotected(service)));
        }

        if wants_load_balancer(&service) {
            Ok(self.ensure_load_balancer(key, service).await)
        } else {
            Ok(self.remove_load_balancer(key, service).await)
        }
    }

    fn plan(&self, view: &LoadBalancerReconcileInput, now: Timestamp) -> Plan {
        plan_service(view, now)
    }

    /// Forgets the last applied load balancer configuration if the Service's status could not be written, so
    /// that the retry calls the cloud provider again.
    fn report(&self, view: &LoadBalancerReconcileInput, outcome: &Result<()>, _: Timestamp) -> Plan {
        if let (LoadBalancerReconcileInput::Balanced { service, answer: Ok(_), .. }, Err(_)) = (view, outcome)
        {
            self.cache.lock().remove(&Key::of(service.as_ref()));
        }
        Plan::nothing()
    }
}
