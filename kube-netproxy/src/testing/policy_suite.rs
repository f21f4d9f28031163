//! The conformance suite that every [`PolicyDataplane`] must pass.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use kube_shared_base::contract::{Suite, suite};

use super::suite::{NO_CHANGES, QUIET_PERIOD};
use crate::dataplane::PolicyDataplane;
use crate::ruleset::{AllowRule, Peers, PolicyRules, PortRange};
use crate::{Error, Protocol};

const POD: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const IPV6_POD: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1));
const GROUP: &str = "clients";

/// Runs the conformance suite on a dataplane without policy rules, and leaves it without.
///
/// ```
/// # tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
/// use kube_netproxy::testing::{FakeDataplane, policy_dataplane_suite};
/// policy_dataplane_suite(&FakeDataplane::default()).await;
/// # });
/// ```
///
/// # Panics
/// Panics if the dataplane violates the `PolicyDataplane` contract; the message names each failed check and its rule.
pub async fn policy_dataplane_suite(dataplane: &dyn PolicyDataplane) {
    policy_dataplane_checks().run(dataplane).await;
}

/// Returns the individual checks of [`policy_dataplane_suite`], so that a subset can be run. Skip
/// `follows_the_ingress_proxy` for a cluster whose nodes do not run the built-in ingress proxy.
pub fn policy_dataplane_checks<'a>() -> Suite<dyn PolicyDataplane + 'a> {
    let checks: Suite<dyn PolicyDataplane + 'a> = suite![
        isolates_each_direction_and_family,
        follows_ports_and_peers,
        follows_the_ingress_proxy,
        ignores_its_own_changes,
    ];
    checks.with_cleanup(|dataplane| Box::pin(clear(dataplane)))
}

async fn isolates_each_direction_and_family(dataplane: &dyn PolicyDataplane) {
    let mut rules = PolicyRules::default();
    clear(dataplane).await;

    rules.ingress.insert(POD, Arc::default());
    assert_followed(dataplane, &rules, POD, "the isolation of a pod's ingress").await;
    rules.egress.insert(POD, Arc::default());
    assert_followed(dataplane, &rules, POD, "the isolation of a pod's egress").await;
    rules.ingress.insert(IPV6_POD, Arc::default());
    assert_followed(dataplane, &rules, IPV6_POD, "the isolation of an IPv6 address").await;
    clear(dataplane).await;
}

async fn follows_ports_and_peers(dataplane: &dyn PolicyDataplane) {
    let mut rules = PolicyRules::default();
    let peer = |host| IpAddr::from([198, 51, 100, host]);
    rules.groups.insert(GROUP.into(), BTreeSet::from([peer(1), peer(2)]));

    rules.ingress.insert(POD, allow(Peers::Group(GROUP.into()), 90));
    assert_followed(dataplane, &rules, POD, "a rule for a group of peers").await;
    rules.ingress.insert(POD, allow(Peers::Group(GROUP.into()), 85));
    assert_followed(dataplane, &rules, POD, "a change of the last port of a range").await;
    rules.groups.insert(GROUP.into(), BTreeSet::from([peer(1)]));
    assert_followed(dataplane, &rules, POD, "the removal of a peer from a group").await;

    let range = ipnet::IpNet::new_assert(peer(0), 24);
    rules.ingress.insert(POD, allow(Peers::Range { range, except: Arc::default() }, 85));
    assert_followed(dataplane, &rules, POD, "a rule for an `ipBlock`").await;
    rules.ingress.insert(POD, allow(Peers::Range { range, except: Arc::new([peer(1).into()]) }, 85));
    assert_followed(dataplane, &rules, POD, "an exception from an `ipBlock`").await;
    clear(dataplane).await;
}

async fn follows_the_ingress_proxy(dataplane: &dyn PolicyDataplane) {
    let mut rules = PolicyRules::default();
    rules.ingress.insert(POD, Arc::default());
    assert_followed(dataplane, &rules, POD, "the isolation of a pod's ingress").await;

    rules.ingress_proxy.allowed.insert(POD, Arc::default());
    assert_followed(dataplane, &rules, POD, "the isolation of a pod from the ingress proxy").await;
    clear(dataplane).await;
}

async fn ignores_its_own_changes(dataplane: &dyn PolicyDataplane) {
    let mut rules = PolicyRules::default();
    rules.ingress.insert(POD, Arc::default());
    assert_followed(dataplane, &rules, POD, "the isolation of a pod's ingress").await;

    let waited = tokio::time::timeout(QUIET_PERIOD, dataplane.policies_modified()).await;
    assert!(waited.is_err(), "`policies_modified` must not complete for the dataplane's own changes");
    clear(dataplane).await;
}

/// Applies rules that have changed for `pod`, twice.
async fn assert_followed(dataplane: &dyn PolicyDataplane, rules: &PolicyRules, pod: IpAddr, change: &str) {
    let first = dataplane.apply_policies(rules).await;
    let second = dataplane.apply_policies(rules).await;
    match (first, second) {
        (Ok(first), Ok(second)) => {
            assert!(first != NO_CHANGES, "{change} must be enforced, or the pod reported as unsupported");
            assert_eq!(second, NO_CHANGES, "applying the same rules again must change nothing");
        }
        // The statistics are lost with the error, so a pod that is not listed may well be enforced.
        (Err(Error::UnsupportedPolicies(first)), Err(Error::UnsupportedPolicies(second))) => {
            assert_eq!(
                first.contains_key(&pod),
                second.contains_key(&pod),
                "every sync must report {pod} alike"
            );
        }
        (Err(Error::UnsupportedPolicies(_)), Ok(_)) => panic!("every sync must report all unsupported pods"),
        (Err(error), _) | (_, Err(error)) => {
            panic!("one pod may fail a sync only with `UnsupportedPolicies`, but {change} gave: {error}")
        }
    }
}

async fn clear(dataplane: &dyn PolicyDataplane) {
    let result = dataplane.apply_policies(&PolicyRules::default()).await;
    assert!(result.is_ok(), "empty rules must be applied: {result:?}");
}

/// Returns one rule, for the TCP ports from 80 to `last`.
fn allow(peers: Peers, last: u16) -> Arc<[AllowRule]> {
    let ports = Some(PortRange { protocol: Protocol::Tcp, first: 80, last });
    Arc::new([AllowRule { policy: "default/policy".into(), peers, ports }])
}
