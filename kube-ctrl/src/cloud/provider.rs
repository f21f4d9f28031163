//! The cloud provider interface.

use async_trait::async_trait;
use ipnet::IpNet;
use k8s_openapi::api::core::v1::{LoadBalancerStatus, Node, NodeAddress, Service};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

/// An error from a cloud provider call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CloudError {
    /// The call failed; the message is shown to the user. It is retried with backoff.
    #[error("{0}")]
    Failed(String),
    /// The operation is still in progress. It is retried after this delay.
    #[error("{0}")]
    RetryAfter(String, Duration),
    /// Another controller implements this operation, so it is skipped.
    #[error("implemented by alternate to cloud provider")]
    ImplementedElsewhere,
    /// Like [`Failed`](Self::Failed), and the Service must not keep the addresses in its status, which are removed.
    #[error("{0}")]
    Revoked(String),
}

/// A cloud provider. The accessor of an interface that the cloud does not support returns `None`.
///
/// Every method of every interface must be idempotent: it may be called again after it succeeded, failed or was
/// cancelled, and then does the remaining work. Calls for one node or Service are serialized.
///
/// # Example
/// A provider with only load balancers. [`attach`](crate::cloud::attach) adds its controllers to a manager.
///
/// ```
/// use kube_ctrl::cloud::{CloudProvider, LoadBalancers};
/// # use kube_ctrl::cloud::MemoryCloud as Appliance;
///
/// #[derive(Debug, Default)]
/// struct DataCenter {
///     appliance: Appliance, // implements `LoadBalancers`
/// }
///
/// impl CloudProvider for DataCenter {
///     fn name(&self) -> &str {
///         "datacenter"
///     }
///
///     fn load_balancers(&self) -> Option<&dyn LoadBalancers> {
///         Some(&self.appliance)
///     }
/// }
///
/// let cloud = DataCenter::default();
/// assert!(cloud.load_balancers().is_some());
/// assert!(cloud.routes().is_none());
/// ```
pub trait CloudProvider: Debug + Send + Sync + 'static {
    /// The provider's name, as in the provider ID `NAME://INSTANCE`.
    fn name(&self) -> &str;

    /// The instances that nodes run on, and their zones.
    fn instances(&self) -> Option<&dyn Instances> {
        None
    }

    /// Load balancers for services.
    fn load_balancers(&self) -> Option<&dyn LoadBalancers> {
        None
    }

    /// Routes to pod CIDRs.
    fn routes(&self) -> Option<&dyn Routes> {
        None
    }
}

/// The cloud instance that a node runs on.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Instance {
    /// The value of `spec.providerID`: `NAME://INSTANCE`.
    pub provider_id: String,
    /// The provider's instance type; may be empty.
    pub instance_type: String,
    /// The instance's addresses, as reported in the Node's status.
    pub addresses: Vec<NodeAddress>,
    /// The instance's availability zone; may be empty.
    pub zone: String,
    /// The instance's region; may be empty.
    pub region: String,
    /// Additional labels to set on the Node.
    pub labels: BTreeMap<String, String>,
    /// Whether the instance exists but is shut down.
    pub is_shut_down: bool,
}

/// Looks up cloud instances.
///
/// # Example
/// ```
/// use kube_ctrl::cloud::{CloudError, Instance, Instances};
/// # use {k8s_openapi::api::core::v1::Node, kube::ResourceExt, std::collections::BTreeMap};
///
/// /// The rack of each machine.
/// struct Inventory(BTreeMap<String, String>);
///
/// #[kube_ctrl::async_trait]
/// impl Instances for Inventory {
///     async fn find(&self, node: &Node) -> Result<Option<Instance>, CloudError> {
///         let name = node.name_any();
///         // The inventory may be incomplete, and `Ok(None)` would delete the Node.
///         let rack = self.0.get(&name).ok_or_else(|| CloudError::Failed(format!("{name} is not listed")))?;
///
///         let mut instance = Instance::default();
///         instance.provider_id = format!("datacenter://{name}");
///         instance.zone = rack.clone();
///         Ok(Some(instance))
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let inventory = Inventory([("n1".into(), "rack-7".into())].into());
/// let node = serde_json::from_str(r#"{"metadata": {"name": "n1"}}"#)?;
/// assert_eq!(inventory.find(&node).await?.unwrap().zone, "rack-7");
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait Instances: Send + Sync {
    /// Finds a node's instance by `spec.providerID`, or by name while it has none. `None` means that the instance is
    /// gone permanently, and the node is deleted.
    async fn find(&self, node: &Node) -> Result<Option<Instance>, CloudError>;
}

/// Provisions one cloud load balancer per Service.
///
/// # Example
/// A provider for an edge proxy that already serves every Service under a wildcard domain:
///
/// ```
/// use k8s_openapi::api::core::v1::{LoadBalancerIngress, LoadBalancerStatus, Node, Service};
/// use kube_ctrl::cloud::{CloudError, LoadBalancers};
/// # use {kube::ResourceExt, std::sync::Arc};
///
/// struct Edge;
///
/// #[kube_ctrl::async_trait]
/// impl LoadBalancers for Edge {
///     async fn ensure(&self, service: &Service, _: &[Arc<Node>]) -> Result<LoadBalancerStatus, CloudError> {
///         let namespace = service.namespace().unwrap_or_default();
///         let hostname = Some(format!("{}.{namespace}.example.com", service.name_any()));
///         let ingress = LoadBalancerIngress { hostname, ..Default::default() };
///         Ok(LoadBalancerStatus { ingress: Some(vec![ingress]) })
///     }
///
///     async fn remove(&self, _: &Service) -> Result<(), CloudError> {
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let service = serde_json::from_str(r#"{"metadata": {"namespace": "shop", "name": "web"}}"#)?;
/// let status = Edge.ensure(&service, &[]).await?;
/// assert_eq!(status.ingress.unwrap()[0].hostname.as_deref(), Some("web.shop.example.com"));
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait LoadBalancers: Send + Sync {
    /// Whether a Service that this provider has not handled before is served by another load balancer
    /// implementation, and should be skipped. Default: false.
    fn is_implemented_elsewhere(&self, _service: &Service) -> bool {
        false
    }

    /// Creates or updates a Service's load balancer with these nodes as backends, and returns its status.
    async fn ensure(&self, service: &Service, nodes: &[Arc<Node>]) -> Result<LoadBalancerStatus, CloudError>;

    /// Deletes a Service's load balancer. Succeeds if there is none.
    async fn remove(&self, service: &Service) -> Result<(), CloudError>;
}

/// A route to a node's pod CIDR.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Route {
    /// The target node's name; empty for a blackhole route.
    pub node: String,
    /// The pod CIDR.
    pub destination: IpNet,
}

impl Route {
    /// Creates a route to `destination` via a node.
    pub fn new(node: impl Into<String>, destination: IpNet) -> Self {
        Self { node: node.into(), destination }
    }
}

/// Manages the cloud routes to the nodes' pod CIDRs.
///
/// # Example
/// ```
/// use kube_ctrl::cloud::{CloudError, Route, Routes};
/// # use {std::collections::BTreeSet, tokio::sync::Mutex};
///
/// #[derive(Default)]
/// struct RouteTable(Mutex<BTreeSet<Route>>);
///
/// #[kube_ctrl::async_trait]
/// impl Routes for RouteTable {
///     async fn list(&self) -> Result<Vec<Route>, CloudError> {
///         Ok(self.0.lock().await.iter().cloned().collect())
///     }
///
///     async fn create(&self, route: &Route) -> Result<(), CloudError> {
///         self.0.lock().await.insert(route.clone());
///         Ok(())
///     }
///
///     async fn delete(&self, route: &Route) -> Result<(), CloudError> {
///         self.0.lock().await.remove(route);
///         Ok(())
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let table = RouteTable::default();
/// let route = Route::new("n1", "10.244.1.0/24".parse()?);
/// table.create(&route).await?;
/// table.create(&route).await?; // a retry
/// assert_eq!(table.list().await?, [route]);
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait Routes: Send + Sync {
    /// Lists all routes of the cluster.
    async fn list(&self) -> Result<Vec<Route>, CloudError>;

    /// Creates a route.
    async fn create(&self, route: &Route) -> Result<(), CloudError>;

    /// Deletes a route that [`Routes::list`] returned.
    async fn delete(&self, route: &Route) -> Result<(), CloudError>;
}
