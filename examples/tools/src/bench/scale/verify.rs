//! Whether everything has arrived.

use super::reflector::list;
use super::stage::Stage;
use crate::Failure;

/// Watchers and controllers may lag, so a difference is looked for so often before it counts.
const ATTEMPTS: usize = 20;

pub(super) async fn all(stage: &mut Stage) -> Result<(), Failure> {
    no_false_alarm(stage)?;
    for _ in 1..ATTEMPTS {
        if check(stage).await.is_ok() {
            return stage.end("verify").map(drop);
        }
        stage.admin.back_off().await;
    }
    check(stage).await
}

pub(super) fn no_false_alarm(stage: &Stage) -> Result<(), Failure> {
    expect("healthy nodes that were NotReady", stage.world.borrow().false_alarms, 0)
}

async fn check(stage: &Stage) -> Result<(), Failure> {
    objects(stage).await?;
    let faults = stage.nodes.iter().map(|(node, _)| node.trail.borrow().faults()).sum::<usize>();
    expect("watch events that are missing or out of order", faults + stage.world.borrow().trail.faults(), 0)?;
    pods(stage).await
}

async fn objects(stage: &Stage) -> Result<(), Failure> {
    let served = || stage.apps.iter().filter(|app| app.has_service());
    let (apps, of_load) = (stage.apps.len(), "?labelSelector=group%3Dload&");
    for (path, wanted) in [
        ("/apis/apps/v1/deployments", apps),
        ("/api/v1/configmaps", apps),
        ("/api/v1/secrets", apps),
        ("/api/v1/services", served().count()),
    ] {
        expect(path, list(&stage.admin, &format!("{path}{of_load}")).await.0.len(), wanted)?;
    }
    let (slices, _) = list(&stage.admin, &format!("/apis/discovery.k8s.io/v1/endpointslices{of_load}")).await;
    let endpoints = slices.iter().flat_map(|slice| &slice.endpoints).flatten().count();
    expect("endpoints", endpoints, served().map(|app| app.replicas).sum())
}

/// The observer and each pod's node have its newest version, and no other pod.
async fn pods(stage: &Stage) -> Result<(), Failure> {
    let (pods, _) = list(&stage.admin, super::observer::PODS).await;
    let world = stage.world.borrow();
    let is_known = |pod: &&super::objects::Object| {
        let (uid, revision) = (&pod.metadata.uid, pod.metadata.revision());
        let node = pod
            .spec
            .node_name
            .strip_prefix("node-")
            .and_then(|number| stage.nodes.get(number.parse::<usize>().ok()?));
        node.is_some_and(|(node, _)| {
            node.pods.borrow().get(uid).is_some_and(|held| held.revision == revision)
        }) && world.pods.get(uid).is_some_and(|known| known.revision == revision)
    };
    expect("pods whose watchers are up to date", pods.iter().filter(is_known).count(), pods.len())?;
    expect("pods that the observer has", world.pods.len(), pods.len())?;
    expect(
        "pods that nodes have",
        stage.nodes.iter().map(|(node, _)| node.pods.borrow().len()).sum(),
        pods.len(),
    )
}

fn expect(what: &str, found: usize, wanted: usize) -> Result<(), Failure> {
    if found == wanted { Ok(()) } else { Err(format!("{what}: {found} instead of {wanted}").into()) }
}
