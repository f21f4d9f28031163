//! Load balancers of services.

mod plan;

use super::{CloudError, CloudProvider};
use crate::Result;
use crate::runner::{Informer, Informers, Key, Plan, Reconcile, Wiring};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{LoadBalancerStatus, Node, Service, ServiceSpec};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

pub(super) use plan::steps;

/// Keeps a service until its load balancer is gone.
pub(super) const FINALIZER: &str = "service.kubernetes.io/load-balancer-cleanup";
/// On a node: load balancers lead elsewhere.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// On a node that an autoscaler will take away.
const LEAVING: &str = "ToBeDeletedByClusterAutoscaler";
/// The first retry after a failure of the cloud, and the last: each comes after twice as long.
const RETRY: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(300)];

/// The controller `service-lb-controller`: provisions a cloud load balancer for each Service of type `LoadBalancer`
/// that has no `loadBalancerClass`.
#[derive(Debug)]
pub struct ServiceController {
    services: Informer<Service>,
    nodes: Informer<Node>,
    cloud: Arc<dyn CloudProvider>,
    memory: Mutex<HashMap<Key, Known>>,
}

/// What a load balancer was last made from, and how often that has failed since.
#[derive(Debug, Default)]
struct Known {
    made: Option<Wanted>,
    failures: u32,
}

/// All that a load balancer depends on.
#[derive(Clone, Debug, PartialEq)]
struct Wanted {
    uid: Option<String>,
    spec: Option<ServiceSpec>,
    annotations: Option<BTreeMap<String, String>>,
    nodes: BTreeSet<String>,
}

/// The state of a Service's load balancer.
#[derive(Debug)]
#[non_exhaustive]
pub enum View {
    /// The Service needs its finalizer before a load balancer is created.
    Unprotected(Arc<Service>),
    /// The cloud provider was asked to ensure the load balancer.
    Balanced {
        /// The service.
        service: Arc<Service>,
        /// The load balancer's status, or the provider's error.
        answer: std::result::Result<LoadBalancerStatus, CloudError>,
        /// Whether there is a backend node.
        has_nodes: bool,
        /// Whether only the nodes have changed since the load balancer was created.
        is_update: bool,
        /// The delay before a failure is retried.
        retry: Duration,
    },
    /// The cloud provider was asked to delete the load balancer.
    Removed {
        /// The service.
        service: Arc<Service>,
        /// The result of the deletion.
        answer: std::result::Result<(), CloudError>,
        /// The delay before a failure is retried.
        retry: Duration,
    },
}

fn wants(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    service.metadata.deletion_timestamp.is_none()
        && spec.is_some_and(|spec| {
            spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none()
        })
}

fn is_protected(service: &Service) -> bool {
    service.metadata.finalizers.iter().flatten().any(|name| name == FINALIZER)
}

/// Whether load balancers lead to a node. One that is not ready stays: they see themselves who answers.
fn is_target(node: &Node) -> bool {
    let labels = node.metadata.labels.as_ref();
    let excluded = labels.is_some_and(|labels| labels.contains_key(EXCLUDED));
    let leaving = crate::nodelifecycle::taints(node).iter().any(|taint| taint.key == LEAVING);
    !excluded && !leaving && node.metadata.deletion_timestamp.is_none()
}

impl ServiceController {
    /// A controller for the load balancers of a cloud.
    pub fn new(informers: &Arc<Informers>, cloud: Arc<dyn CloudProvider>) -> Self {
        Self { services: informers.get(), nodes: informers.get(), cloud, memory: Mutex::default() }
    }

    /// Takes note of an answer of the cloud; when to ask again after a failure.
    fn remember<T>(
        &self,
        key: &Key,
        wanted: Option<Wanted>,
        answer: &std::result::Result<T, CloudError>,
    ) -> Duration {
        let mut memory = self.memory.lock();
        let known = memory.entry(key.clone()).or_default();
        match answer {
            Err(CloudError::NotYet(_, after)) => return *after,
            Err(CloudError::Failed(_)) => known.failures += 1,
            _ => *known = Known { made: wanted, failures: 0 },
        }
        let [first, last] = RETRY;
        first.saturating_mul(1 << known.failures.saturating_sub(1).min(10)).min(last)
    }

    async fn balance(&self, key: &Key, service: Arc<Service>) -> Option<View> {
        let nodes: Vec<Arc<Node>> = self.nodes.list().into_iter().filter(|node| is_target(node)).collect();
        let wanted = Wanted {
            uid: service.metadata.uid.clone(),
            spec: service.spec.clone(),
            annotations: service.metadata.annotations.clone(),
            nodes: nodes.iter().filter_map(|node| node.metadata.name.clone()).collect(),
        };
        let made = self.memory.lock().get(key).and_then(|known| known.made.clone());
        if made.as_ref() == Some(&wanted) {
            return None;
        }
        let is_update = made.is_some_and(|made| Wanted { nodes: wanted.nodes.clone(), ..made } == wanted);
        let answer = self.cloud.load_balancers()?.ensure(&service, &nodes).await;
        let retry = self.remember(key, Some(wanted), &answer);
        Some(View::Balanced { service, answer, has_nodes: !nodes.is_empty(), is_update, retry })
    }
}

impl Reconcile for ServiceController {
    type View = View;

    fn name(&self) -> &'static str {
        "service-controller"
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.primary::<Service>();
        let services = self.services.clone();
        wiring.watch::<Node>(move |change| {
            let target = |node: &Option<Arc<Node>>| node.as_ref().is_some_and(|node| is_target(node));
            if target(&change.old) == target(&change.new) {
                return Vec::new();
            }
            let balanced = services.list().into_iter().filter(|service| wants(service));
            balanced.map(|service| Key::of(service.as_ref())).collect()
        });
    }

    /// Asks the cloud, too, but only for what has changed since it last did what it was asked for.
    async fn observe(&self, key: &Key) -> Result<Option<View>> {
        let Some(service) = self.services.get(key) else {
            self.memory.lock().remove(key);
            return Ok(None);
        };
        Ok(match (wants(&service), is_protected(&service)) {
            (false, false) => None,
            (true, false) if self.cloud.load_balancers().is_some_and(|all| all.is_elsewhere(&service)) => {
                None
            }
            (true, false) => Some(View::Unprotected(service)),
            (true, true) => self.balance(key, service).await,
            (false, true) => match self.cloud.load_balancers() {
                Some(balancers) => {
                    let answer = balancers.remove(&service).await;
                    let retry = self.remember(key, None, &answer);
                    Some(View::Removed { service, answer, retry })
                }
                None => None,
            },
        })
    }

    fn plan(&self, view: &View, _: Timestamp) -> Plan {
        steps(view)
    }

    /// What the cloud has said and the service does not say yet has to be asked for again.
    fn report(&self, view: &View, outcome: &Result<()>, _: Timestamp) -> Plan {
        if let (View::Balanced { service, answer: Ok(_), .. }, Err(_)) = (view, outcome) {
            self.memory.lock().remove(&Key::of(service.as_ref()));
        }
        Plan::nothing()
    }
}
