//! The conformance suite that every dataplane must pass.
#![expect(clippy::unwrap_used, reason = "a suite reports by panicking")]

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use kube_shared_base::contract::{Suite, suite};

use crate::{
    Backend, Dataplane, Destination, Frontend, FrontendAction, FrontendKey, Masquerade, Protocol, Ruleset,
    ServiceRules, SyncStats,
};

/// Runs the conformance suite on an empty dataplane, and leaves it empty.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// use kube_netproxy::testing::{FakeDataplane, dataplane_suite};
/// dataplane_suite(&FakeDataplane::default()).await;
/// # });
/// ```
///
/// # Panics
/// Panics if the dataplane violates the `Dataplane` contract; the message names the failed check.
pub async fn dataplane_suite(dataplane: &dyn Dataplane) {
    dataplane_checks().run(dataplane).await;
}

/// Returns the individual checks of [`dataplane_suite`], so that a subset can be run.
pub fn dataplane_checks<'a>() -> Suite<dyn Dataplane + 'a> {
    suite![starts_from_nothing, applies_differences, takes_another_ruleset, starts_again_after_cleanup]
}

const NO_CHANGES: SyncStats = SyncStats { rebuilt: false, added: 0, removed: 0 };

/// Applies an empty ruleset and then a ruleset with two Services, and returns the latter.
async fn apply_two_services(dataplane: &dyn Dataplane) -> Ruleset {
    let mut ruleset = Ruleset::default();
    dataplane.apply(&ruleset).await.unwrap();
    ruleset.set("default/a", Some(service(1, &[1, 2])));
    ruleset.set("default/b", Some(service(2, &[])));
    let applied = dataplane.apply(&ruleset).await.unwrap();
    assert!(!applied.rebuilt && applied.added >= 2 && applied.removed == 0, "two services: {applied:?}");
    ruleset
}

async fn starts_from_nothing(dataplane: &dyn Dataplane) {
    dataplane.cleanup().await.expect("cleanup succeeds with nothing there");
    let ruleset = Ruleset::default();
    assert!(dataplane.apply(&ruleset).await.unwrap().rebuilt, "the first application rebuilds");
    assert_eq!(dataplane.apply(&ruleset).await.unwrap(), NO_CHANGES, "the same ruleset changes nothing");
    dataplane.cleanup().await.unwrap();
}

async fn applies_differences(dataplane: &dyn Dataplane) {
    let mut ruleset = apply_two_services(dataplane).await;
    assert_eq!(dataplane.apply(&ruleset).await.unwrap(), NO_CHANGES, "the same ruleset changes nothing");
    ruleset.set("default/a", Some(service(1, &[2, 3])));
    let applied = dataplane.apply(&ruleset).await.unwrap();
    assert!(!applied.rebuilt && applied.added > 0, "another endpoint: {applied:?}");
    ruleset.set("default/a", None);
    let applied = dataplane.apply(&ruleset).await.unwrap();
    assert!(!applied.rebuilt && applied.removed > 0, "a service less: {applied:?}");
    assert_eq!(dataplane.apply(&ruleset).await.unwrap(), NO_CHANGES, "the same ruleset changes nothing");
    dataplane.cleanup().await.unwrap();
}

/// A cloned ruleset does not share the original's change journal, so the dataplane has to compare all rules
/// instead of syncing incrementally.
async fn takes_another_ruleset(dataplane: &dyn Dataplane) {
    let mut other = apply_two_services(dataplane).await.clone();
    other.set("default/c", Some(service(3, &[4])));
    other.set("default/b", None);
    let applied = dataplane.apply(&other).await.unwrap();
    assert!(applied.added > 0 && applied.removed > 0, "another ruleset: {applied:?}");
    dataplane.cleanup().await.unwrap();
}

async fn starts_again_after_cleanup(dataplane: &dyn Dataplane) {
    let ruleset = apply_two_services(dataplane).await;
    dataplane.cleanup().await.unwrap();
    let applied = dataplane.apply(&ruleset).await.unwrap();
    assert!(applied.rebuilt && applied.added > 0, "after cleanup: {applied:?}");
    dataplane.cleanup().await.unwrap();
}

/// Builds the rules of a Service on loopback addresses, which any dataplane can bind or program.
fn service(number: u8, endpoints: &[u8]) -> ServiceRules {
    let backend = |number: &u8| Backend { address: IpAddr::from([127, 127, 1, *number]), port: 8080 };
    let backends: Arc<[Backend]> = endpoints.iter().map(backend).collect();
    let target = if backends.is_empty() { FrontendAction::Reject } else { FrontendAction::Balance(backends) };
    let key = FrontendKey {
        destination: Destination::Address(IpAddr::from([127, 127, 0, number])),
        protocol: Protocol::Tcp,
        port: 18080,
    };
    let frontend = Frontend {
        service: format!("default/{number}:").into(),
        target,
        local: None,
        affinity: None,
        masquerade: Masquerade::Outside,
    };
    ServiceRules {
        frontends: BTreeMap::from([(key, Arc::new(frontend))]),
        local_endpoints: endpoints.iter().map(|number| IpAddr::from([127, 127, 1, *number])).collect(),
    }
}
