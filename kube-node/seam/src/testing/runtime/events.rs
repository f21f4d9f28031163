use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;

use super::harness::RuntimeHarness;
use crate::testing::rule::Call;
use crate::{RuntimeEvent, RuntimeEventKind};

/// Checks that two subscribers both receive every lifecycle event of a container. Duplicate and unrelated
/// events are allowed.
pub(super) async fn tell_a_container_s_life(harness: &RuntimeHarness) {
    let runtime = &harness.runtime;
    let mut subscribers = [runtime.events(), runtime.events()];
    let pod = harness.run_pod("events").await;
    let uid = pod.config.pod.uid.clone();
    expect_event(&mut subscribers, &uid, RuntimeEventKind::SandboxChanged(pod.id.clone())).await;
    let id = pod.create("c", &harness.polite).await;
    expect_event(&mut subscribers, &uid, RuntimeEventKind::ContainerCreated(id.clone())).await;
    runtime.start_container(&id).succeeds("`start_container` starts a created container").await;
    expect_event(&mut subscribers, &uid, RuntimeEventKind::ContainerStarted(id.clone())).await;
    runtime
        .stop_container(&id, Duration::ZERO, None)
        .succeeds("`stop_container` succeeds, and is idempotent")
        .await;
    expect_event(&mut subscribers, &uid, RuntimeEventKind::ContainerExited(id.clone())).await;
    runtime.remove_container(&id).succeeds("`remove_container` succeeds, and is idempotent").await;
    expect_event(&mut subscribers, &uid, RuntimeEventKind::ContainerRemoved(id.clone())).await;
    // Past events are not replayed to new subscribers.
    let mut late_subscriber = [runtime.events()];
    runtime.stop_sandbox(&pod.id).succeeds("`stop_sandbox` succeeds, and is idempotent").await;
    expect_event(&mut subscribers, &uid, RuntimeEventKind::SandboxChanged(pod.id.clone())).await;
    expect_event(&mut late_subscriber, &uid, RuntimeEventKind::SandboxChanged(pod.id.clone())).await;
    pod.remove().await;
}

/// Checks the one event that no call of the kubelet causes.
pub(super) async fn tell_an_exit(harness: &RuntimeHarness) {
    let pod = harness.run_pod("exit-event").await;
    let mut subscriber = [harness.runtime.events()];
    let id = pod.run("c", &harness.exits).await;
    expect_event(&mut subscriber, &pod.config.pod.uid, RuntimeEventKind::ContainerExited(id)).await;
    pod.remove().await;
}

async fn expect_event(
    subscribers: &mut [BoxStream<'static, RuntimeEvent>],
    uid: &str,
    kind: RuntimeEventKind,
) {
    let expected = RuntimeEvent { pod_uid: uid.to_owned(), kind };
    for events in subscribers {
        let receive = async {
            loop {
                let event =
                    events.next().await.expect("the event stream does not end while the runtime exists");
                if event == expected || event.kind == RuntimeEventKind::Lagged {
                    return;
                }
            }
        };
        receive.in_time(&format!("every subscriber gets `Lagged` or {expected:?}")).await;
    }
}
