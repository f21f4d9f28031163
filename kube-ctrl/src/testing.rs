//! The contract suite for [`CloudProvider`].
//!
//! Requires the `testing` feature.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! use std::sync::Arc;
//! use kube_ctrl::cloud::{Instance, MemoryCloud};
//! use kube_ctrl::testing::{CloudHarness, cloud_checks};
//!
//! let (cloud, mut instance) = (Arc::new(MemoryCloud::default()), Instance::default());
//! instance.provider_id = "memory://1".into();
//! cloud.start("node-1", instance);
//! cloud_checks().run(&CloudHarness::new(cloud, "node-1")).await;
//! # }
//! ```
#![expect(clippy::unwrap_used, reason = "a suite reports by panicking")]

use std::sync::Arc;
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net};
use k8s_openapi::api::core::v1::{Node, Service};
use kube_ctrl_json::from_value;
pub use kube_shared_base::contract::Suite;
use kube_shared_base::contract::suite;
use serde_json::json;

use crate::cloud::{CloudError, CloudProvider, Route};

/// Returns the contract checks, in the groups `instances`, `load_balancers` and `routes`. Skip the groups
/// that a cloud does not support. The checks create two load balancers and a route, and delete them.
pub fn cloud_checks() -> Suite<CloudHarness> {
    suite![
        instances::are_found_by_name_and_provider_id,
        instances::an_unknown_one_is_none,
        load_balancers::keep_addresses_of_their_own,
        load_balancers::an_unknown_one_can_be_removed,
        routes::are_created_and_deleted_idempotently,
    ]
}

/// The cloud provider under test and the settings for the contract suite.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CloudHarness {
    /// The cloud provider under test.
    pub cloud: Arc<dyn CloudProvider>,
    /// The name of a node whose instance is running.
    pub node: String,
    /// A pod CIDR that has no route. Default: `10.98.0.0/24`.
    pub pod_cidr: IpNet,
    /// How long a call is retried while it returns [`CloudError::NotYet`]. Default: 10 min.
    pub timeout: Duration,
}

impl CloudHarness {
    /// Creates a harness with the default pod CIDR and timeout.
    pub fn new(cloud: Arc<dyn CloudProvider>, node: impl Into<String>) -> Self {
        let pod_cidr = Ipv4Net::new_assert([10, 98, 0, 0].into(), 24).into();
        Self { cloud, node: node.into(), pod_cidr, timeout: Duration::from_secs(600) }
    }

    /// Retries a provider call while it returns [`CloudError::NotYet`], and returns its result. Panics on any
    /// other error or on timeout.
    async fn retry_until_done<T, F: Future<Output = Result<T, CloudError>>>(
        &self,
        call: impl Fn() -> F,
    ) -> T {
        let deadline = tokio::time::Instant::now() + self.timeout;
        loop {
            match call().await {
                Err(CloudError::NotYet(_, delay)) if tokio::time::Instant::now() < deadline => {
                    tokio::time::sleep(delay).await;
                }
                result => return result.unwrap(),
            }
        }
    }
}

fn node(name: &str, provider_id: Option<&str>) -> Node {
    from_value(&json!({"metadata": {"name": name}, "spec": {"providerID": provider_id}})).unwrap()
}

fn service(name: &str) -> Service {
    let spec = json!({"type": "LoadBalancer", "ports": [{"protocol": "TCP", "port": 80, "nodePort": 30080}]});
    let metadata = json!({"namespace": "conformance", "name": name, "uid": name});
    from_value(&json!({"metadata": metadata, "spec": spec})).unwrap()
}

mod instances {
    use super::{CloudHarness, node};

    pub(super) async fn are_found_by_name_and_provider_id(harness: &CloudHarness) {
        let instances = harness.cloud.instances().expect("instances");
        let new = node(&harness.node, None);
        let found =
            harness.retry_until_done(|| instances.find(&new)).await.expect("the node's instance is found");
        let scheme = format!("{}://", harness.cloud.name());
        assert!(found.provider_id.starts_with(&scheme), "a provider ID starts with {scheme}: {found:?}");
        assert!(!found.is_shut_down, "the instance runs: {found:?}");
        let initialized = node(&harness.node, Some(&found.provider_id));
        assert_eq!(harness.retry_until_done(|| instances.find(&initialized)).await, Some(found));
    }

    pub(super) async fn an_unknown_one_is_none(harness: &CloudHarness) {
        let instances = harness.cloud.instances().expect("instances");
        let unknown = node("no-such-node", None);
        assert_eq!(harness.retry_until_done(|| instances.find(&unknown)).await, None);
    }
}

mod load_balancers {
    use super::{Arc, CloudHarness, node, service};

    pub(super) async fn keep_addresses_of_their_own(harness: &CloudHarness) {
        let balancers = harness.cloud.load_balancers().expect("load balancers");
        let one = service("b");
        let two = service("a");
        let nodes = [Arc::new(node(&harness.node, None))];
        let first = harness.retry_until_done(|| balancers.ensure(&one, &nodes)).await;
        assert!(first.ingress.iter().flatten().count() > 0, "a load balancer has an ingress point");
        assert_ne!(
            harness.retry_until_done(|| balancers.ensure(&two, &nodes)).await,
            first,
            "two share no address"
        );
        assert_eq!(
            harness.retry_until_done(|| balancers.ensure(&one, &nodes)).await,
            first,
            "ensure is idempotent"
        );
        for service in [&one, &one, &two] {
            harness.retry_until_done(|| balancers.remove(service)).await;
        }
    }

    pub(super) async fn an_unknown_one_can_be_removed(harness: &CloudHarness) {
        let balancers = harness.cloud.load_balancers().expect("load balancers");
        let unknown = service("c");
        harness.retry_until_done(|| balancers.remove(&unknown)).await;
    }
}

mod routes {
    use super::{CloudHarness, Route};

    pub(super) async fn are_created_and_deleted_idempotently(harness: &CloudHarness) {
        let routes = harness.cloud.routes().expect("routes");
        let route = Route::new(&harness.node, harness.pod_cidr);
        let times = |listed: Vec<Route>| listed.iter().filter(|other| **other == route).count();
        for _ in 0..2 {
            harness.retry_until_done(|| routes.create(&route)).await;
            assert_eq!(
                times(harness.retry_until_done(|| routes.list()).await),
                1,
                "a created route is listed once"
            );
        }
        for _ in 0..2 {
            harness.retry_until_done(|| routes.delete(&route)).await;
            assert_eq!(
                times(harness.retry_until_done(|| routes.list()).await),
                0,
                "a deleted route is not listed"
            );
        }
    }
}
