//! The cloud-controller-manager's controllers: node initialization and lifecycle, load balancers, and routes to pod
//! CIDRs.
//!
//! A [`CloudProvider`] implements the parts that its cloud supports. This crate has two: [`MemoryCloud`] for tests,
//! with failure injection, and [`LocalBalancers`], which assigns load balancer IPs on this machine.
//!
//! ```
//! use std::sync::Arc;
//! use kube_ctrl::cloud::{self, CloudConfig, MemoryCloud};
//! use kube_ctrl::{Config, ControllerManager};
//!
//! fn controllers(client: kube::Client) -> ControllerManager {
//!     let config = Config { controllers: Vec::new(), ..Config::default() };
//!     let manager = ControllerManager::new(client, config);
//!     cloud::attach(manager, Arc::new(MemoryCloud::default()), &CloudConfig::default())
//! }
//! # let _ = controllers;
//! ```
//!
//! | module | controller |
//! |---|---|
//! | `node` | initializes a new node with its labels, addresses and provider ID |
//! | `lifecycle` | deletes a node whose instance no longer exists |
//! | `service` | provisions load balancers for Services of type `LoadBalancer` |
//! | `route` | creates routes that make each node's pod CIDR reachable from all other nodes |

mod lifecycle;
mod local;
mod memory;
mod node;
mod on_nodes;
mod provider;
mod route;
pub(crate) mod service;
#[cfg(test)]
mod tests;

pub use crate::objects::services::ON_NODES_CONDITION;
pub use local::LocalBalancers;
pub use memory::MemoryCloud;
pub use on_nodes::HOST_PORTS_ANNOTATION;
pub use provider::{CloudError, CloudProvider, Instance, Instances, LoadBalancers, Route, Routes};
pub use service::ServiceController;

use crate::manager::ControllerManager;
use ipnet::IpNet;
use lifecycle::CloudNodeLifecycleController;
use node::CloudNodeController;
use route::RouteController;
use std::sync::Arc;
use std::time::Duration;

/// The service account of the cloud controllers that write Nodes.
const NODE_SERVICE_ACCOUNT: &str = "node-controller";

/// Settings of the cloud controllers.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CloudConfig {
    /// How often the cloud provider is queried for nodes that are not ready. Default: 5 s.
    pub node_monitor_period: Duration,
    /// How often node addresses are updated. Default: 5 min.
    pub node_status_period: Duration,
    /// How often routes are reconciled. Default: 10 s.
    pub route_period: Duration,
    /// The cluster's pod CIDRs; routes outside them are not managed. Default: none, which leaves all routes alone.
    pub cluster_cidrs: Vec<IpNet>,
    /// Whether load balancers are at the addresses of the nodes on which their ports are free. Only a Service that
    /// requests another address then gets it from the provider. A node takes part by setting
    /// [`HOST_PORTS_ANNOTATION`], and must forward the traffic itself, as `kube-netproxy` can. Default: false.
    pub load_balancers_on_nodes: bool,
    /// Whether a Service is given up, and its load balancer removed, once another field manager, such as MetalLB, has
    /// written its addresses. The Service is taken back when its status has none. Turn it off to take over the load
    /// balancers of a program with another name. Default: true.
    pub yield_load_balancers: bool,
}

impl Default for CloudConfig {
    fn default() -> Self {
        Self {
            node_monitor_period: Duration::from_secs(5),
            node_status_period: Duration::from_secs(300),
            route_period: Duration::from_secs(10),
            cluster_cidrs: Vec::new(),
            load_balancers_on_nodes: false,
            yield_load_balancers: true,
        }
    }
}

/// Adds to a manager the controllers for everything that the cloud provider supports.
#[must_use]
pub fn attach(
    mut manager: ControllerManager,
    cloud: Arc<dyn CloudProvider>,
    config: &CloudConfig,
) -> ControllerManager {
    if cloud.instances().is_some() {
        let provider = cloud.clone();
        let period = config.node_status_period;
        manager = manager.with_account(NODE_SERVICE_ACCOUNT, move |informers| {
            CloudNodeController::new(informers, provider, period)
        });
        let provider = cloud.clone();
        let period = config.node_monitor_period;
        manager = manager.with_account(NODE_SERVICE_ACCOUNT, move |informers| {
            CloudNodeLifecycleController::new(informers, provider, period)
        });
    }
    if cloud.routes().is_some() && !config.cluster_cidrs.is_empty() {
        let provider = cloud.clone();
        let config = config.clone();
        manager = manager.with_account("route-controller", move |informers| {
            RouteController::new(informers, provider, &config)
        });
    }
    if cloud.load_balancers().is_some() {
        let config = config.clone();
        manager = manager.with_account("service-controller", move |informers| {
            ServiceController::new(informers, cloud, &config)
        });
    }
    manager
}
