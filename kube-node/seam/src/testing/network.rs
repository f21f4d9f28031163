//! The contract test suite for network plugins.

use std::path::PathBuf;
use std::sync::Arc;

use ipnet::IpNet;
use kube_shared_base::contract::{Suite, suite};

use super::rule::{Call, is_failed};
use crate::{NetworkPlugin, NetworkStatus, PodNetwork, PodRef, SandboxId};

/// A number of sandboxes that exhausts a [`small_range`] if addresses leak.
pub(super) const MORE_THAN_SMALL_RANGE: usize = 17;

/// The network plugin under test and its test environment.
#[derive(Clone)]
pub struct NetworkHarness {
    /// The plugin under test, which must have no pods yet.
    pub plugin: Arc<dyn NetworkPlugin>,
    /// The paths of two network namespaces reserved for the suite.
    pub namespaces: [PathBuf; 2],
    /// The pod CIDR to configure, of at least 16 addresses. Default: `10.98.0.0/24`.
    pub range: IpNet,
    /// A second pod CIDR, used to test reconfiguration. Default: `10.97.0.0/24`.
    pub next_range: IpNet,
}

impl std::fmt::Debug for NetworkHarness {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NetworkHarness").field("namespaces", &self.namespaces).finish_non_exhaustive()
    }
}

impl NetworkHarness {
    /// Creates a harness with the default pod CIDRs.
    pub fn new(plugin: Arc<dyn NetworkPlugin>, namespaces: [impl Into<PathBuf>; 2]) -> Self {
        Self {
            plugin,
            namespaces: namespaces.map(Into::into),
            range: IpNet::new_assert(std::net::IpAddr::from([10, 98, 0, 0]), 24),
            next_range: IpNet::new_assert(std::net::IpAddr::from([10, 97, 0, 0]), 24),
        }
    }

    fn pods(&self) -> [PodNetwork; 2] {
        [self.pod(0), self.pod(1)]
    }

    /// Returns the test pod in the network namespace with this index.
    fn pod(&self, index: usize) -> PodNetwork {
        let name = format!("conformance-{index}");
        PodNetwork {
            pod: PodRef { namespace: "conformance".into(), name: name.clone(), uid: format!("uid-{index}") },
            sandbox: SandboxId(name),
            netns: self.namespaces[index].clone(),
            interface: "eth0".into(),
            ..PodNetwork::default()
        }
    }

    /// Configures the plugin and returns two test pods.
    async fn set_up(&self) -> [PodNetwork; 2] {
        self.configure(self.range).await;
        self.pods()
    }

    async fn configure(&self, range: IpNet) {
        self.plugin.configure(&[range]).succeeds("`configure` succeeds at any time").await;
    }

    async fn add(&self, pod: &PodNetwork) -> NetworkStatus {
        self.plugin.add(pod).succeeds("`add` succeeds on a configured network").await
    }

    async fn remove(&self, pod: &PodNetwork) {
        self.plugin.remove(pod).succeeds("`remove` succeeds, and is idempotent").await;
    }

    async fn remove_all(&self) {
        for pod in &self.pods() {
            // The second call checks idempotency.
            self.remove(pod).await;
            self.remove(pod).await;
            self.plugin
                .check(pod)
                .fails("`check` fails with `Failed` for a removed sandbox", is_failed)
                .await;
        }
    }
}

/// Tests a network plugin that has no pods, and leaves it without pods.
///
/// # Panics
/// Panics with a description of the violation if the plugin breaks the [`NetworkPlugin`] contract.
pub async fn network_suite(harness: &NetworkHarness) {
    network_checks().run(harness).await;
}

/// Returns the checks of [`network_suite`], for running a subset.
pub fn network_checks() -> Suite<NetworkHarness> {
    suite![
        a_configured_network_is_ready,
        what_was_not_added_is_not_there,
        each_sandbox_gets_its_own_addresses,
        adding_twice_is_adding_once,
        what_is_in_use_survives_other_ranges,
        a_pod_may_have_two_sandboxes,
        removed_addresses_are_free,
        gc_keeps_valid_sandboxes,
        // This comes last, because it leaves an interface in the namespace that it says is gone.
        the_namespace_may_be_gone,
    ]
    .with_cleanup(|harness| Box::pin(harness.remove_all()))
}

async fn a_configured_network_is_ready(harness: &NetworkHarness) {
    harness.set_up().await;
    let ready = harness.plugin.ready().succeeds("`ready` succeeds").await;
    assert!(ready.ready, "a configured network is ready: {ready:?}");
}

async fn what_was_not_added_is_not_there(harness: &NetworkHarness) {
    for pod in &harness.set_up().await {
        harness
            .plugin
            .check(pod)
            .fails("`check` fails with `Failed` for an unknown sandbox", is_failed)
            .await;
        harness.plugin.remove(pod).succeeds("`remove` succeeds for an unknown sandbox").await;
    }
}

async fn each_sandbox_gets_its_own_addresses(harness: &NetworkHarness) {
    let [one, two] = harness.set_up().await;
    let (first, second) = tokio::join!(harness.add(&one), harness.add(&two));
    assert_in_range(&first, harness.range);
    assert_in_range(&second, harness.range);
    assert!(!share_address(&first, &second), "concurrent sandboxes share no address: {first:?} {second:?}");

    harness.plugin.check(&one).succeeds("`check` succeeds for an added sandbox").await;
    harness.remove(&one).await;
    harness.plugin.check(&two).succeeds("`remove` leaves other sandboxes alone").await;

    // An allocator that counts its sandboxes now arrives at the second one's address.
    let again = harness.add(&one).await;
    assert!(!share_address(&again, &second), "an address in use is not given out: {again:?} {second:?}");
    harness.remove_all().await;
}

async fn adding_twice_is_adding_once(harness: &NetworkHarness) {
    let [pod, _] = harness.set_up().await;
    let first = harness.add(&pod).await;
    assert_eq!(harness.add(&pod).await, first, "a second `add` returns the result of the first");

    harness.configure(harness.range).await;
    assert_eq!(harness.add(&pod).await, first, "a repeated `configure` keeps the allocations");

    harness.remove_all().await;
    harness.plugin.add(&pod).succeeds("a removed sandbox can be added again").await;
    harness.remove_all().await;
}

async fn what_is_in_use_survives_other_ranges(harness: &NetworkHarness) {
    let [old, new] = harness.set_up().await;
    let first = harness.add(&old).await;

    harness.configure(harness.next_range).await;
    let rule = "a sandbox keeps its network when the CIDRs change";
    harness.plugin.check(&old).succeeds(rule).await;
    assert_eq!(harness.add(&old).await, first, "{rule}");
    assert_in_range(&harness.add(&new).await, harness.next_range);

    harness.remove_all().await;
    harness.configure(harness.range).await;
}

async fn the_namespace_may_be_gone(harness: &NetworkHarness) {
    let [pod, _] = harness.set_up().await;
    harness.add(&pod).await;

    let gone = PodNetwork { netns: "/no/such/namespace".into(), ..pod };
    let rule = "`remove` releases a sandbox whose namespace is gone";
    harness.plugin.remove(&gone).succeeds(rule).await;
    harness.plugin.check(&gone).fails(rule, is_failed).await;
    harness.remove_all().await;
}

async fn a_pod_may_have_two_sandboxes(harness: &NetworkHarness) {
    let [old, other] = harness.set_up().await;
    let new = PodNetwork { pod: old.pod.clone(), ..other };
    let rule = "state is keyed by the sandbox, not by the pod";

    let first = harness.add(&old).await;
    let second = harness.add(&new).await;
    assert!(!share_address(&first, &second), "{rule}: {first:?} {second:?}");

    harness.remove(&old).await;
    harness.plugin.check(&new).succeeds(rule).await;
    harness.remove(&new).await;
}

async fn removed_addresses_are_free(harness: &NetworkHarness) {
    let [pod, _] = harness.pods();
    let range = small_range(harness.range);
    harness.configure(range).await;

    for number in 0..MORE_THAN_SMALL_RANGE {
        let pod = PodNetwork { sandbox: SandboxId(format!("conformance-churn-{number}")), ..pod.clone() };
        let added = harness.plugin.add(&pod).in_time("`add` returns").await;
        harness.remove(&pod).await;

        let status =
            added.unwrap_or_else(|error| panic!("`remove` frees the address for reuse: got {error:?}"));
        assert_in_range(&status, range);
    }
    harness.configure(harness.range).await;
}

async fn gc_keeps_valid_sandboxes(harness: &NetworkHarness) {
    let [pod, _] = harness.set_up().await;
    let status = harness.add(&pod).await;

    harness.plugin.gc(std::slice::from_ref(&pod.sandbox)).succeeds("`gc` succeeds").await;
    let rule = "`gc` keeps the valid sandboxes";
    harness.plugin.check(&pod).succeeds(rule).await;
    assert_eq!(harness.add(&pod).await, status, "{rule}");
    harness.remove_all().await;
}

fn assert_in_range(status: &NetworkStatus, range: IpNet) {
    let found = status.ips.iter().map(IpNet::addr).find(|ip| range.contains(ip));
    assert!(found.is_some(), "a new sandbox gets an address of the current CIDR {range}: {status:?}");
    assert_ne!(found, Some(range.network()), "the first address of a CIDR is not given out");
}

fn share_address(one: &NetworkStatus, other: &NetworkStatus) -> bool {
    one.ips.iter().any(|ip| other.ips.iter().any(|other| other.addr() == ip.addr()))
}

/// Returns the first 16 addresses of `range`.
pub(super) fn small_range(range: IpNet) -> IpNet {
    IpNet::new_assert(range.network(), range.max_prefix_len() - 4)
}
