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
//! let cloud = Arc::new(MemoryCloud::default());
//! let mut instance = Instance::default();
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
use tokio::time::{sleep, timeout};

use crate::cloud::{CloudError, CloudProvider, Route};

/// The least delay before a retry, so that a provider that asks for none cannot keep the timeout from passing.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(100);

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
    // Each call has the timeout of the harness, which must pass first to state its rule.
    .with_timeout(Duration::from_hours(2))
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
    /// How long a call may take, with its retries after [`CloudError::RetryAfter`]. Default: 10 min.
    pub timeout: Duration,
}

impl CloudHarness {
    /// Creates a harness with the default pod CIDR and timeout.
    pub fn new(cloud: Arc<dyn CloudProvider>, node: impl Into<String>) -> Self {
        let pod_cidr = Ipv4Net::new_assert([10, 98, 0, 0].into(), 24).into();
        Self { cloud, node: node.into(), pod_cidr, timeout: Duration::from_secs(600) }
    }

    /// Retries a provider call while it returns [`CloudError::RetryAfter`], and returns its result. Panics with `rule`
    /// on any other error, and when the timeout has passed.
    async fn expect_success<T, F: Future<Output = Result<T, CloudError>>>(
        &self,
        rule: &str,
        call: impl Fn() -> F,
    ) -> T {
        let retries = async {
            loop {
                match call().await {
                    Err(CloudError::RetryAfter(_, delay)) => sleep(delay.max(MIN_RETRY_DELAY)).await,
                    result => return result,
                }
            }
        };
        match timeout(self.timeout, retries).await {
            Ok(Ok(value)) => value,
            Ok(Err(error)) => panic!("{rule}, but the call failed: {error}"),
            Err(_) => panic!("{rule}, but the call did not finish in {:?}", self.timeout),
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

    const UNSUPPORTED: &str = "`CloudProvider::instances` must return `Some`, or the group must be skipped";

    pub(super) async fn are_found_by_name_and_provider_id(harness: &CloudHarness) {
        let instances = harness.cloud.instances().expect(UNSUPPORTED);
        let rule = "a Node without a provider ID must be found by its name";
        let new = node(&harness.node, None);
        let found = harness.expect_success(rule, || instances.find(&new)).await.expect(rule);

        let scheme = format!("{}://", harness.cloud.name());
        assert!(found.provider_id.starts_with(&scheme), "a provider ID must start with {scheme}: {found:?}");
        assert!(!found.is_shut_down, "a running instance must not be reported as shut down: {found:?}");

        let rule = "a Node's provider ID must find the same instance as its name";
        let initialized = node(&harness.node, Some(&found.provider_id));
        assert_eq!(
            harness.expect_success(rule, || instances.find(&initialized)).await,
            Some(found),
            "{rule}"
        );
    }

    pub(super) async fn an_unknown_one_is_none(harness: &CloudHarness) {
        let instances = harness.cloud.instances().expect(UNSUPPORTED);
        let rule = "`find` must return `Ok(None)` for a Node without an instance";
        let unknown = node("no-such-node", None);
        assert_eq!(harness.expect_success(rule, || instances.find(&unknown)).await, None, "{rule}");
    }
}

mod load_balancers {
    use super::{Arc, CloudHarness, node, service};

    const UNSUPPORTED: &str =
        "`CloudProvider::load_balancers` must return `Some`, or the group must be skipped";

    pub(super) async fn keep_addresses_of_their_own(harness: &CloudHarness) {
        let balancers = harness.cloud.load_balancers().expect(UNSUPPORTED);
        let one = service("b");
        let two = service("a");
        let nodes = [Arc::new(node(&harness.node, None))];

        let rule = "`ensure` must return a status with an ingress point";
        let first = harness.expect_success(rule, || balancers.ensure(&one, &nodes)).await;
        assert!(first.ingress.as_ref().is_some_and(|points| !points.is_empty()), "{rule}");

        let rule = "two Services with the same port must get different addresses";
        assert_ne!(harness.expect_success(rule, || balancers.ensure(&two, &nodes)).await, first, "{rule}");

        let rule = "a repeated `ensure` must return the same addresses";
        assert_eq!(harness.expect_success(rule, || balancers.ensure(&one, &nodes)).await, first, "{rule}");

        let rule = "`remove` must succeed, also when it is repeated";
        for service in [&one, &one, &two] {
            harness.expect_success(rule, || balancers.remove(service)).await;
        }
    }

    pub(super) async fn an_unknown_one_can_be_removed(harness: &CloudHarness) {
        let balancers = harness.cloud.load_balancers().expect(UNSUPPORTED);
        let rule = "`remove` must succeed for a Service without a load balancer";
        let unknown = service("c");
        harness.expect_success(rule, || balancers.remove(&unknown)).await;
    }
}

mod routes {
    use super::{CloudHarness, Route};

    const UNSUPPORTED: &str = "`CloudProvider::routes` must return `Some`, or the group must be skipped";

    pub(super) async fn are_created_and_deleted_idempotently(harness: &CloudHarness) {
        let routes = harness.cloud.routes().expect(UNSUPPORTED);
        let route = Route::new(&harness.node, harness.pod_cidr);
        let times_listed = async || {
            let listed = harness.expect_success("`list` must return the routes", || routes.list()).await;
            listed.iter().filter(|other| **other == route).count()
        };

        for _ in 0..2 {
            harness
                .expect_success("`create` must succeed, also when it is repeated", || routes.create(&route))
                .await;
            assert_eq!(times_listed().await, 1, "a created route must be listed exactly once");
        }
        for _ in 0..2 {
            harness
                .expect_success("`delete` must succeed, also when it is repeated", || routes.delete(&route))
                .await;
            assert_eq!(times_listed().await, 0, "a deleted route must not be listed");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cloud::MemoryCloud;

    async fn remove_unknown_load_balancer(failure: CloudError) {
        let cloud = Arc::new(MemoryCloud::default());
        cloud.fail(std::iter::repeat_n(failure, 10_000));
        let harness = CloudHarness::new(cloud, "node-1");
        cloud_checks().only(&["load_balancers::an_unknown_one_can_be_removed"]).run(&harness).await;
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(expected = "for a Service without a load balancer, but the call failed: not found")]
    async fn cloud_suite_states_rule_of_failed_call() {
        remove_unknown_load_balancer(CloudError::Failed("not found".into())).await;
    }

    #[tokio::test(start_paused = true)]
    #[should_panic(
        expected = "`remove` must succeed for a Service without a load balancer, but the call did not"
    )]
    async fn cloud_suite_states_rule_of_call_that_never_finishes() {
        remove_unknown_load_balancer(CloudError::RetryAfter("pending".into(), Duration::ZERO)).await;
    }
}
