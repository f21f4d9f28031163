//! Verifies that no object or watch event was lost.

use super::harness::ScaleHarness;
use super::reflector::list;
use crate::Failure;

/// The number of checks before a mismatch counts as a failure, because watchers and controllers may lag.
const ATTEMPTS: usize = 20;

pub(super) async fn all(harness: &mut ScaleHarness) -> Result<(), Failure> {
    no_false_alarm(harness)?;
    for _ in 1..ATTEMPTS {
        if check(harness).await.is_ok() {
            return harness.end_phase("verify").map(drop);
        }
        harness.admin.back_off().await;
    }
    check(harness).await
}

pub(super) fn no_false_alarm(harness: &ScaleHarness) -> Result<(), Failure> {
    expect("healthy nodes that were NotReady", harness.observed.borrow().false_alarms, 0)
}

async fn check(harness: &ScaleHarness) -> Result<(), Failure> {
    check_objects(harness).await?;
    let faults =
        harness.nodes.iter().map(|(node, _)| node.watch_checker.borrow().violations()).sum::<usize>();
    expect(
        "watch events that are missing or out of order",
        faults + harness.observed.borrow().watch_checker.violations(),
        0,
    )?;
    check_pods(harness).await
}

async fn check_objects(harness: &ScaleHarness) -> Result<(), Failure> {
    let served = || harness.apps.iter().filter(|app| app.has_service());
    let apps = harness.apps.len();
    let of_load = "?labelSelector=group%3Dload&";
    for (path, expected) in [
        ("/apis/apps/v1/deployments", apps),
        ("/api/v1/configmaps", apps),
        ("/api/v1/secrets", apps),
        ("/api/v1/services", served().count()),
    ] {
        expect(path, list(&harness.admin, &format!("{path}{of_load}")).await.0.len(), expected)?;
    }
    let (slices, _) =
        list(&harness.admin, &format!("/apis/discovery.k8s.io/v1/endpointslices{of_load}")).await;
    let endpoints = slices.iter().flat_map(|slice| &slice.endpoints).flatten().count();
    expect("endpoints", endpoints, served().map(|app| app.replicas).sum())
}

/// Checks that the observer and the nodes have the latest version of every pod, and no extra pods.
async fn check_pods(harness: &ScaleHarness) -> Result<(), Failure> {
    let (pods, _) = list(&harness.admin, super::observer::PODS).await;
    let state = harness.observed.borrow();
    let is_known = |pod: &&super::objects::PartialObject| {
        let uid = &pod.metadata.uid;
        let revision = pod.metadata.revision();
        let node = pod
            .spec
            .node_name
            .strip_prefix("node-")
            .and_then(|number| harness.nodes.get(number.parse::<usize>().ok()?));
        node.is_some_and(|(node, _)| {
            node.pods.borrow().get(uid).is_some_and(|tracked| tracked.revision == revision)
        }) && state.pods.get(uid).is_some_and(|observed| observed.revision == revision)
    };
    expect("pods whose watchers are up to date", pods.iter().filter(is_known).count(), pods.len())?;
    expect("pods that the observer has", state.pods.len(), pods.len())?;
    expect(
        "pods that nodes have",
        harness.nodes.iter().map(|(node, _)| node.pods.borrow().len()).sum(),
        pods.len(),
    )
}

fn expect(what: &str, found: usize, expected: usize) -> Result<(), Failure> {
    if found == expected { Ok(()) } else { Err(format!("{what}: {found} instead of {expected}").into()) }
}
