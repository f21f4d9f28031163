use super::harness::RuntimeHarness;
use crate::testing::rule::Call;
use crate::{ContainerState, Error, SandboxConfig, SandboxFilter, SandboxId, SandboxState};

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
    let second = SandboxConfig { attempt: 1, ..pod.config.clone() };
    let second = harness.runtime.run_sandbox(&second).succeeds("`run_sandbox` succeeds").await;
    assert_ne!(second, pod.id, "two calls make two sandboxes");
    let of_pod = SandboxFilter::of_pod(pod.config.pod.uid.clone());
    let mut listed =
        harness.runtime.sandboxes(&of_pod).succeeds("`sandboxes` succeeds with any filter").await;
    listed.sort_by_key(|status| status.attempt);
    assert_eq!(
        listed.iter().map(|status| status.attempt).collect::<Vec<_>>(),
        [0, 1],
        "each attempt is listed"
    );
    assert!(listed[0].ips.iter().all(|ip| !listed[1].ips.contains(ip)), "addresses are unique: {listed:?}");
    harness.runtime.remove_sandbox(&second).succeeds("`remove_sandbox` succeeds, and is idempotent").await;
    pod.remove().await;
}

pub(super) async fn are_selected(harness: &RuntimeHarness) {
    let ready = harness.run_pod("ready").await;
    let stopped = harness.run_pod("stopped").await;
    harness.runtime.stop_sandbox(&stopped.id).succeeds("`stop_sandbox` succeeds, and is idempotent").await;
    let in_state = |state| SandboxFilter { state: Some(state), ..SandboxFilter::default() };
    let by_id = |id: &SandboxId| SandboxFilter { id: Some(id.clone()), ..SandboxFilter::default() };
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
        let listed =
            harness.runtime.sandboxes(&filter).succeeds("`sandboxes` succeeds with any filter").await;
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
    let is_invalid = |error: &Error| matches!(error, Error::Invalid(_));
    harness.runtime.run_sandbox(&config).fails("an unknown handler is `Invalid`", is_invalid).await;
    harness.assert_empty().await;
}

pub(super) async fn take_their_containers_along(harness: &RuntimeHarness) {
    let runtime = &harness.runtime;
    let pod = harness.run_pod("whole").await;
    let running = pod.run_until_up("running", &harness.polite).await;
    for _ in 0..2 {
        runtime.stop_sandbox(&pod.id).succeeds("`stop_sandbox` succeeds, and is idempotent").await;
        let status = pod.status().await.expect("a stopped sandbox stays listed");
        assert_eq!(status.state, SandboxState::NotReady, "a stopped sandbox is not ready");
        assert_eq!(
            pod.container(&running).await.state,
            ContainerState::Exited,
            "`stop_sandbox` kills the containers"
        );
    }
    let log = pod.container(&running).await.log_path;
    for _ in 0..2 {
        runtime.remove_sandbox(&pod.id).succeeds("`remove_sandbox` succeeds, and is idempotent").await;
    }
    assert!(log.exists(), "`remove_sandbox` keeps the log files");
    pod.remove().await;
    let running = harness.run_pod("whole").await;
    running.run("running", &harness.deaf).await;
    running.remove().await;
    let unknown = SandboxId("none".into());
    runtime.stop_sandbox(&unknown).succeeds("`stop_sandbox` succeeds, and is idempotent").await;
    runtime.remove_sandbox(&unknown).succeeds("`remove_sandbox` succeeds, and is idempotent").await;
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
        harness.runtime.remove_sandbox(&id).succeeds("`remove_sandbox` succeeds, and is idempotent").await;
    }
}
