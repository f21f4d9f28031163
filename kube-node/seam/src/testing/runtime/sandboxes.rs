//! Checks of running, listing, stopping and removing pod sandboxes.

use super::harness::RuntimeHarness;
use crate::testing::rule::{Call, is_invalid};
use crate::{ContainerState, SandboxConfig, SandboxFilter, SandboxId, SandboxState};

pub(super) async fn the_runtime_is_ready(harness: &RuntimeHarness) {
    let info = harness.runtime.info().succeeds("`info` succeeds").await;
    assert!(!info.name.is_empty(), "a runtime has a name: {info:?}");
    assert!(info.ready && info.network_ready, "the suite needs a runtime that can work: {info:?}");
}

pub(super) async fn are_listed_as_made(harness: &RuntimeHarness) {
    let pod = harness.run_pod("listed").await;
    let status = pod.status().await.expect("a new sandbox is listed");
    assert_eq!((&status.id, status.state), (&pod.id, SandboxState::Ready), "a new sandbox is ready");
    assert_eq!(
        (&status.pod, status.attempt),
        (&pod.config.pod, pod.config.attempt),
        "a sandbox has its pod and attempt"
    );
    assert_eq!(status.labels, pod.config.labels, "labels are returned unchanged");
    assert_eq!(status.annotations, pod.config.annotations, "annotations are returned unchanged");
    assert!(!status.ips.is_empty(), "a ready sandbox has its addresses: {status:?}");

    let next_attempt = SandboxConfig { attempt: 1, ..pod.config.clone() };
    let second = harness.runtime.run_sandbox(&next_attempt).succeeds("`run_sandbox` succeeds").await;
    assert_ne!(second, pod.id, "two calls make two sandboxes");

    let mut listed = harness.sandboxes(&SandboxFilter::of_pod(pod.config.pod.uid.clone())).await;
    listed.sort_by_key(|status| status.attempt);
    let attempts: Vec<_> = listed.iter().map(|status| status.attempt).collect();
    assert_eq!(attempts, [0, 1], "each attempt is listed");
    assert!(listed[0].ips.iter().all(|ip| !listed[1].ips.contains(ip)), "addresses are unique: {listed:?}");

    harness.remove_sandbox(&second).await;
    pod.remove().await;
}

pub(super) async fn are_selected(harness: &RuntimeHarness) {
    let ready = harness.run_pod("ready").await;
    let stopped = harness.run_pod("stopped").await;
    harness.stop_sandbox(&stopped.id).await;

    let no_match = SandboxFilter { id: Some(ready.id.clone()), ..in_state(SandboxState::NotReady) };
    let cases = [
        (SandboxFilter::default(), vec![&ready.id, &stopped.id]),
        (by_id(&ready.id), vec![&ready.id]),
        (by_id(&SandboxId("none".into())), vec![]),
        (SandboxFilter::of_pod("uid-stopped"), vec![&stopped.id]),
        (SandboxFilter::of_pod("uid-none"), vec![]),
        (in_state(SandboxState::Ready), vec![&ready.id]),
        (in_state(SandboxState::NotReady), vec![&stopped.id]),
        (no_match, vec![]),
    ];

    for (filter, mut expected) in cases {
        let listed = harness.sandboxes(&filter).await;
        let mut ids: Vec<_> = listed.iter().map(|status| &status.id).collect();
        ids.sort();
        expected.sort();
        assert_eq!(ids, expected, "`sandboxes` applies the filter {filter:?}");
    }
    ready.remove().await;
    stopped.remove().await;
}

pub(super) async fn unknown_handlers_are_invalid(harness: &RuntimeHarness) {
    let config = SandboxConfig { runtime_handler: "no-such-handler".into(), ..harness.pod_config("handler") };
    harness.runtime.run_sandbox(&config).fails("an unknown handler is `Invalid`", is_invalid).await;
    harness.assert_empty().await;
}

pub(super) async fn take_their_containers_along(harness: &RuntimeHarness) {
    let pod = harness.run_pod("whole").await;
    let container = pod.run_until_up("running", &harness.polite).await;

    // The second round of each loop checks idempotency.
    for _ in 0..2 {
        harness.stop_sandbox(&pod.id).await;
        let status = pod.status().await.expect("a stopped sandbox stays listed");
        assert_eq!(status.state, SandboxState::NotReady, "a stopped sandbox is not ready");
        let state = pod.container(&container).await.state;
        assert_eq!(state, ContainerState::Exited, "`stop_sandbox` kills the containers");
    }

    let log = pod.container(&container).await.log_path;
    for _ in 0..2 {
        harness.remove_sandbox(&pod.id).await;
    }
    assert!(log.exists(), "`remove_sandbox` keeps the log files");
    pod.remove().await;

    // A sandbox can also be removed without being stopped first.
    let running = harness.run_pod("whole").await;
    running.run("running", &harness.deaf).await;
    running.remove().await;

    let unknown = SandboxId("none".into());
    harness.stop_sandbox(&unknown).await;
    harness.remove_sandbox(&unknown).await;
}

pub(super) async fn run_side_by_side(harness: &RuntimeHarness) {
    let (one, two) = tokio::join!(harness.run_pod("side-one"), harness.run_pod("side-two"));
    assert_ne!(one.id, two.id, "concurrent sandboxes get different IDs");
    let taken = two.ips().await;
    assert!(one.ips().await.iter().all(|ip| !taken.contains(ip)), "concurrent sandboxes share no address");

    // Pods of one Deployment have containers of the same name.
    let first = one.run("c", &harness.polite).await;
    let second = two.run("c", &harness.polite).await;
    assert_ne!(first, second, "containers of the same name in two sandboxes get different IDs");

    one.remove().await;
    let state = two.container(&second).await.state;
    assert_eq!(state, ContainerState::Running, "removing a sandbox leaves the others alone");

    // An allocator that counts its sandboxes now arrives at the second one's ID or address.
    let three = harness.run_pod("side-three").await;
    assert_ne!(three.id, two.id, "the ID of a listed sandbox is not given out");
    assert!(three.ips().await.iter().all(|ip| !taken.contains(ip)), "an address in use is not given out");
    two.remove().await;
    three.remove().await;
}

pub(super) async fn run_with_claimed_handlers(harness: &RuntimeHarness) {
    let capabilities = harness.runtime.capabilities("").succeeds("`capabilities` succeeds").await;
    for runtime_handler in capabilities.handlers.unwrap_or_default() {
        let rule = format!("the claimed handler {runtime_handler:?} runs a sandbox");
        let config = SandboxConfig { runtime_handler, ..harness.pod_config("claimed") };
        let id = harness.runtime.run_sandbox(&config).succeeds(&rule).await;
        harness.remove_sandbox(&id).await;
    }
}

fn in_state(state: SandboxState) -> SandboxFilter {
    SandboxFilter { state: Some(state), ..SandboxFilter::default() }
}

fn by_id(id: &SandboxId) -> SandboxFilter {
    SandboxFilter { id: Some(id.clone()), ..SandboxFilter::default() }
}
