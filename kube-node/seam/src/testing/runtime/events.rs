use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;

use super::harness::{RuntimeHarness, with_timeout};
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
    runtime.start_container(&id).await.unwrap();
    expect_event(&mut subscribers, &uid, RuntimeEventKind::ContainerStarted(id.clone())).await;
    runtime.stop_container(&id, Duration::ZERO, None).await.unwrap();
    expect_event(&mut subscribers, &uid, RuntimeEventKind::ContainerExited(id.clone())).await;
    runtime.remove_container(&id).await.unwrap();
    expect_event(&mut subscribers, &uid, RuntimeEventKind::ContainerRemoved(id.clone())).await;
    // Past events are not replayed to new subscribers.
    let mut late_subscriber = [runtime.events()];
    runtime.stop_sandbox(&pod.id).await.unwrap();
    expect_event(&mut subscribers, &uid, RuntimeEventKind::SandboxChanged(pod.id.clone())).await;
    expect_event(&mut late_subscriber, &uid, RuntimeEventKind::SandboxChanged(pod.id.clone())).await;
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
                let event = events.next().await.expect("the stream does not end while the runtime lives");
                if event == expected || event.kind == RuntimeEventKind::Lagged {
                    return;
                }
            }
        };
        with_timeout(&format!("{expected:?} is told"), receive).await;
    }
}
