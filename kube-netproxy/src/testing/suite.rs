//! The conformance suite that every [`Dataplane`] must pass.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use ipnet::{IpNet, Ipv4Net};
use kube_shared_base::contract::{Suite, suite};

use crate::ruleset::ServiceRules;
use crate::{
    Backend, Dataplane, Destination, Error, Frontend, FrontendAction, FrontendKey, Masquerade, Protocol,
    Ruleset, SourceRangeFilter, SyncStats,
};

pub(super) const NO_CHANGES: SyncStats = SyncStats { rebuilt: false, added: 0, removed: 0 };
/// How long a wait for external modifications must stay pending. A slow machine can only make a check more lenient.
pub(super) const QUIET_PERIOD: Duration = Duration::from_millis(100);
const MANY_SERVICES: u8 = 200;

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
/// Panics if the dataplane violates the `Dataplane` contract; the message names each failed check and its rule.
pub async fn dataplane_suite(dataplane: &dyn Dataplane) {
    dataplane_checks().run(dataplane).await;
}

/// Returns the individual checks of [`dataplane_suite`], so that a subset can be run.
pub fn dataplane_checks<'a>() -> Suite<dyn Dataplane + 'a> {
    let checks: Suite<dyn Dataplane + 'a> = suite![
        starts_from_nothing,
        applies_differences,
        takes_another_ruleset,
        starts_again_after_cleanup,
        follows_every_field_of_a_frontend,
        keeps_protocols_and_families_apart,
        enforces_or_reports_source_ranges,
        serves_others_beside_an_unsupported_frontend,
        applies_many_services,
        repairs_a_cancelled_sync,
        ignores_its_own_changes,
    ];
    checks.with_cleanup(|dataplane| Box::pin(cleanup(dataplane)))
}

async fn starts_from_nothing(dataplane: &dyn Dataplane) {
    let result = dataplane.cleanup().await;
    assert!(result.is_ok(), "cleanup must succeed when there is nothing to remove: {result:?}");

    let ruleset = Ruleset::default();
    let stats = apply(dataplane, &ruleset).await;
    assert!(
        stats.rebuilt,
        "the first sync must rebuild, since an earlier process may have left rules: {stats:?}"
    );
    assert_idempotent(dataplane, &ruleset).await;
    cleanup(dataplane).await;
}

async fn applies_differences(dataplane: &dyn Dataplane) {
    let mut ruleset = apply_two_services(dataplane).await;
    assert_idempotent(dataplane, &ruleset).await;

    ruleset.set("default/a", service(key(1), frontend(&[2, 3])));
    let stats = apply(dataplane, &ruleset).await;
    assert!(stats.added > 0, "a replaced endpoint must be applied: {stats:?}");
    assert!(!stats.rebuilt, "a change of one Service must not rebuild the others: {stats:?}");

    ruleset.set("default/a", None);
    let stats = apply(dataplane, &ruleset).await;
    assert!(stats.removed > 0, "a frontend that has left the ruleset must be removed: {stats:?}");
    assert_idempotent(dataplane, &ruleset).await;
    cleanup(dataplane).await;
}

/// A clone does not share the original's journal, so `changed_frontends` cannot tell what has changed.
async fn takes_another_ruleset(dataplane: &dyn Dataplane) {
    let mut other = apply_two_services(dataplane).await.clone();
    other.set("default/c", service(key(3), frontend(&[4])));
    other.set("default/b", None);

    let stats = apply(dataplane, &other).await;
    assert!(stats.added > 0, "a full sync must add the frontends that are missing: {stats:?}");
    assert!(
        stats.removed > 0,
        "a full sync must remove the frontends that are not in the ruleset: {stats:?}"
    );
    cleanup(dataplane).await;
}

async fn starts_again_after_cleanup(dataplane: &dyn Dataplane) {
    let ruleset = apply_two_services(dataplane).await;
    cleanup(dataplane).await;

    let stats = apply(dataplane, &ruleset).await;
    assert!(stats.rebuilt && stats.added > 0, "a sync after cleanup must apply everything again: {stats:?}");
    cleanup(dataplane).await;
}

async fn follows_every_field_of_a_frontend(dataplane: &dyn Dataplane) {
    let mut ruleset = apply_two_services(dataplane).await;
    let plain = frontend(&[1, 2]);
    for (field, changed) in [
        ("affinity", Frontend { affinity: Some(60), ..plain.clone() }),
        ("masquerade", Frontend { masquerade: Masquerade::Always, ..plain.clone() }),
        ("local", Frontend { local: Some(FrontendAction::Drop), ..plain.clone() }),
        ("target", Frontend { target: FrontendAction::Drop, ..plain.clone() }),
    ] {
        ruleset.set("default/a", service(key(1), changed));
        let is_followed = is_applied_or_reported(dataplane, &ruleset, key(1)).await;
        assert!(
            is_followed,
            "a change of a frontend's `{field}` must be applied, or reported as unsupported"
        );

        ruleset.set("default/a", service(key(1), plain.clone()));
        apply(dataplane, &ruleset).await;
    }
    cleanup(dataplane).await;
}

async fn keeps_protocols_and_families_apart(dataplane: &dyn Dataplane) {
    let mut ruleset = apply_two_services(dataplane).await;
    let udp = FrontendKey { protocol: Protocol::Udp, ..key(2) };
    let ipv6 = FrontendKey { destination: Destination::Address(Ipv6Addr::LOCALHOST.into()), ..key(2) };
    for (kind, key) in [("UDP", udp), ("IPv6", ipv6)] {
        ruleset.set(&format!("default/{kind}"), service(key, frontend(&[])));
        let is_followed = is_applied_or_reported(dataplane, &ruleset, key).await;
        assert!(is_followed, "a frontend for {kind} must be applied on its own, or reported as unsupported");
    }
    cleanup(dataplane).await;
}

async fn enforces_or_reports_source_ranges(dataplane: &dyn Dataplane) {
    let mut ruleset = apply_two_services(dataplane).await;
    ruleset.set("default/c", service(key(3), Frontend { target: FrontendAction::Drop, ..frontend(&[]) }));

    // In the second round nothing but the range changes.
    for host in [1, 2] {
        let source = IpNet::V4(Ipv4Net::from(Ipv4Addr::new(192, 0, 2, host)));
        let filter = SourceRangeFilter::new(Arc::new(frontend(&[1])), &[source]);
        ruleset.set_guarded("default/c", BTreeMap::from([(key(3), filter)]));

        let is_followed = is_applied_or_reported(dataplane, &ruleset, key(3)).await;
        assert!(
            is_followed,
            "the ranges of `source_range_filter` must be enforced, or reported as unsupported"
        );
    }
    cleanup(dataplane).await;
}

async fn serves_others_beside_an_unsupported_frontend(dataplane: &dyn Dataplane) {
    let mut ruleset = apply_two_services(dataplane).await;
    let sctp = FrontendKey { protocol: Protocol::Sctp, ..key(3) };
    ruleset.set("default/c", service(sctp, frontend(&[])));
    let is_followed = is_applied_or_reported(dataplane, &ruleset, sctp).await;
    assert!(is_followed, "a frontend for SCTP must be applied, or reported as unsupported");

    // The new Service sorts after the one that may be unsupported, and comes in the same sync.
    ruleset.set("default/c", service(sctp, Frontend { target: FrontendAction::Drop, ..frontend(&[]) }));
    ruleset.set("default/d", service(key(4), frontend(&[])));
    is_applied_or_reported(dataplane, &ruleset, sctp).await;
    ruleset.set("default/c", None);
    let stats = apply(dataplane, &ruleset).await;
    assert_eq!(stats.added, 0, "an unsupported frontend must not hold back the others");

    ruleset.set("default/d", None);
    let stats = apply(dataplane, &ruleset).await;
    assert!(stats.removed > 0, "an unsupported frontend must not hold back the others: {stats:?}");
    cleanup(dataplane).await;
}

async fn applies_many_services(dataplane: &dyn Dataplane) {
    let mut ruleset = Ruleset::default();
    for number in 1..=MANY_SERVICES {
        ruleset.set(&format!("default/{number}"), service(key(number), frontend(&[1])));
    }
    let stats = apply(dataplane, &ruleset).await;
    assert!(
        stats.added >= MANY_SERVICES.into(),
        "all of {MANY_SERVICES} Services must be applied: {stats:?}"
    );

    ruleset.set("default/1", service(key(1), frontend(&[2])));
    let stats = apply(dataplane, &ruleset).await;
    assert!(
        stats.added < MANY_SERVICES.into(),
        "a change of one Service must not rewrite the others: {stats:?}"
    );
    cleanup(dataplane).await;
}

async fn repairs_a_cancelled_sync(dataplane: &dyn Dataplane) {
    let mut ruleset = apply_two_services(dataplane).await;
    ruleset.set("default/c", service(key(3), frontend(&[])));
    _ = dataplane.apply(&ruleset).now_or_never();
    apply(dataplane, &ruleset).await;

    ruleset.set("default/c", None);
    let stats = apply(dataplane, &ruleset).await;
    assert!(stats.removed > 0, "the sync after a cancelled one must apply what that has missed: {stats:?}");
    cleanup(dataplane).await;
}

async fn ignores_its_own_changes(dataplane: &dyn Dataplane) {
    apply_two_services(dataplane).await;
    let waited = tokio::time::timeout(QUIET_PERIOD, dataplane.modified()).await;
    assert!(waited.is_err(), "`modified` must not complete for the dataplane's own changes");
    cleanup(dataplane).await;
}

/// Applies an empty ruleset and then a ruleset with two Services, and returns the latter.
async fn apply_two_services(dataplane: &dyn Dataplane) -> Ruleset {
    let mut ruleset = Ruleset::default();
    apply(dataplane, &ruleset).await;
    ruleset.set("default/a", service(key(1), frontend(&[1, 2])));
    ruleset.set("default/b", service(key(2), frontend(&[])));

    let stats = apply(dataplane, &ruleset).await;
    assert!(stats.added >= 2, "each new frontend must be applied, even without endpoints: {stats:?}");
    assert!(!stats.rebuilt && stats.removed == 0, "new Services must be added without a rebuild: {stats:?}");
    ruleset
}

async fn assert_idempotent(dataplane: &dyn Dataplane, ruleset: &Ruleset) {
    assert_eq!(
        apply(dataplane, ruleset).await,
        NO_CHANGES,
        "applying the same ruleset again must change nothing"
    );
}

/// Applies a ruleset in which the frontend `key` has changed, and returns whether the dataplane has reacted.
async fn is_applied_or_reported(dataplane: &dyn Dataplane, ruleset: &Ruleset, key: FrontendKey) -> bool {
    match dataplane.apply(ruleset).await {
        Ok(stats) => stats.added + stats.removed > 0,
        Err(Error::UnsupportedFrontends(frontends)) => frontends.contains_key(&key),
        Err(error) => panic!("one frontend may fail a sync only with `UnsupportedFrontends`: {error}"),
    }
}

async fn apply(dataplane: &dyn Dataplane, ruleset: &Ruleset) -> SyncStats {
    let result = dataplane.apply(ruleset).await;
    result.unwrap_or_else(|error| panic!("a ruleset of plain TCP frontends must be applied: {error}"))
}

async fn cleanup(dataplane: &dyn Dataplane) {
    let result = dataplane.cleanup().await;
    assert!(result.is_ok(), "cleanup must remove the applied rules: {result:?}");
}

/// Returns a key with a loopback address, which any dataplane can bind or program.
fn key(number: u8) -> FrontendKey {
    let destination = Destination::Address(IpAddr::from([127, 127, 0, number]));
    FrontendKey { destination, protocol: Protocol::Tcp, port: 18080 }
}

fn frontend(endpoints: &[u8]) -> Frontend {
    let backend = |number: &u8| Backend { address: IpAddr::from([127, 127, 1, *number]), port: 8080 };
    let backends: Arc<[Backend]> = endpoints.iter().map(backend).collect();
    let target = if backends.is_empty() { FrontendAction::Reject } else { FrontendAction::Balance(backends) };
    Frontend {
        service: "default/web:".into(),
        target,
        local: None,
        affinity: None,
        masquerade: Masquerade::Outside,
    }
}

/// Returns the rules of a Service. It has no local endpoints, whose changes would hide an ignored frontend.
fn service(key: FrontendKey, frontend: Frontend) -> Option<ServiceRules> {
    Some(ServiceRules { frontends: BTreeMap::from([(key, Arc::new(frontend))]), local_endpoints: Vec::new() })
}
