use cri_client::v1;

use crate::adapter::cri::watch::{ContainerRecord, RuntimeSnapshot, SandboxRecord};
use crate::seam::{ContainerId, ContainerState, RuntimeEventKind, SandboxId};

fn listing(is_ready: bool, containers: &[(&str, ContainerState)]) -> RuntimeSnapshot {
    let containers = containers
        .iter()
        .map(|&(id, state)| (id.to_owned(), ContainerRecord { pod_uid: "u".to_owned(), state }));
    RuntimeSnapshot {
        sandboxes: [("s".to_owned(), SandboxRecord { pod_uid: "u".to_owned(), is_ready })].into(),
        containers: containers.collect(),
    }
}

#[test]
fn relist_diff_produces_runtime_events() {
    use ContainerState::{Created, Exited, Running};
    let id = || ContainerId("c".to_owned());
    let check = |old: &RuntimeSnapshot, new: &RuntimeSnapshot, expected: &[RuntimeEventKind]| {
        let events = old.diff(new);
        assert!(events.iter().all(|event| event.pod_uid == "u"), "{events:?}");
        let kinds: Vec<_> = events.into_iter().map(|event| event.kind).collect();
        assert_eq!(kinds, expected);
    };
    let none = listing(true, &[]);
    let created = RuntimeEventKind::ContainerCreated(id());
    let sandbox = || RuntimeEventKind::SandboxChanged(SandboxId("s".to_owned()));
    check(&none, &none, &[]);
    check(&RuntimeSnapshot::default(), &none, &[sandbox()]);
    check(&none, &listing(true, &[("c", Created)]), std::slice::from_ref(&created));
    check(&none, &listing(true, &[("c", Exited)]), &[created, RuntimeEventKind::ContainerExited(id())]);
    check(
        &listing(true, &[("c", Created)]),
        &listing(true, &[("c", Running)]),
        &[RuntimeEventKind::ContainerStarted(id())],
    );
    check(
        &listing(true, &[("c", Running)]),
        &listing(false, &[]),
        &[sandbox(), RuntimeEventKind::ContainerRemoved(id())],
    );
    check(&none, &RuntimeSnapshot::default(), &[sandbox()]);
}

#[test]
fn streamed_event_is_not_repeated_by_next_relist() {
    let mut cached = listing(true, &[("c", ContainerState::Running)]);
    let event = |kind: v1::ContainerEventType| v1::ContainerEventResponse {
        container_id: "c".into(),
        container_event_type: kind.into(),
        ..Default::default()
    };
    let stopped = event(v1::ContainerEventType::ContainerStoppedEvent);
    let events = cached.apply(&stopped);
    assert_eq!((events.len(), events[0].pod_uid.as_str()), (1, "u"), "the pod is known from the listing");
    assert_eq!(cached, listing(true, &[("c", ContainerState::Exited)]));
    assert!(cached.apply(&stopped).is_empty(), "no news");
    assert_eq!(cached.apply(&event(v1::ContainerEventType::ContainerDeletedEvent)).len(), 1);
    assert_eq!(cached, listing(true, &[]));
}
