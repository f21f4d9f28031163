//! Checks of the runtime's event stream.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;

use super::harness::RuntimeHarness;
use crate::testing::rule::Call;
use crate::{RuntimeEvent, RuntimeEventKind};

type Subscriber = BoxStream<'static, RuntimeEvent>;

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

    harness.start_container(&id).await;
    expect_event(&mut subscribers, &uid, RuntimeEventKind::ContainerStarted(id.clone())).await;

    harness.stop_container(&id, Duration::ZERO).await;
    expect_event(&mut subscribers, &uid, RuntimeEventKind::ContainerExited(id.clone())).await;

    harness.remove_container(&id).await;
    expect_event(&mut subscribers, &uid, RuntimeEventKind::ContainerRemoved(id.clone())).await;

    // Past events are not replayed to new subscribers.
    let mut late_subscriber = [runtime.events()];
    harness.stop_sandbox(&pod.id).await;
    expect_event(&mut subscribers, &uid, RuntimeEventKind::SandboxChanged(pod.id.clone())).await;
    expect_event(&mut late_subscriber, &uid, RuntimeEventKind::SandboxChanged(pod.id.clone())).await;
    pod.remove().await;
}

/// Checks that a container's own exit is reported. It is the only event that no call of the kubelet causes.
pub(super) async fn tell_an_exit(harness: &RuntimeHarness) {
    let pod = harness.run_pod("exit-event").await;
    let mut subscriber = [harness.runtime.events()];
    let id = pod.run("c", &harness.exits).await;
    expect_event(&mut subscriber, &pod.config.pod.uid, RuntimeEventKind::ContainerExited(id)).await;
    pod.remove().await;
}

async fn expect_event(subscribers: &mut [Subscriber], uid: &str, kind: RuntimeEventKind) {
    let expected = RuntimeEvent { pod_uid: uid.to_owned(), kind };
    let rule = format!("every subscriber gets `Lagged` or {expected:?}");
    for subscriber in subscribers {
        receive(subscriber, &expected).in_time(&rule).await;
    }
}

/// Reads events until the expected one arrives, or the runtime reports that it may have been dropped.
async fn receive(subscriber: &mut Subscriber, expected: &RuntimeEvent) {
    loop {
        let event = subscriber.next().await.expect("the event stream does not end while the runtime exists");
        if event == *expected || event.kind == RuntimeEventKind::Lagged {
            return;
        }
    }
}
