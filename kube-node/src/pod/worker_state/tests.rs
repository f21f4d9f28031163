use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use super::*;
use crate::{
    pod::{
        observed::ObservedPod,
        resize::{PendingResize, PendingResizeReason},
        spec::containers,
        start_failure::{ContainerStartError, StartFailureReason},
        termination::TerminationReason,
    },
    seam::{ContainerState, ContainerStatus},
};

const MAX_BACKOFF: Duration = Duration::from_secs(300);

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).unwrap()
}

fn pod_with(container: Value) -> Pod {
    serde_json::from_value(json!({"metadata": {"generation": 2}, "spec": {"containers": [container]}}))
        .unwrap()
}

fn id(attempt: u32) -> ContainerId {
    ContainerId(format!("c-{attempt}"))
}

fn exited(instances: u32) -> ObservedPod {
    let status = |attempt| ContainerStatus {
        id: id(attempt),
        name: "c".to_owned(),
        attempt,
        state: ContainerState::Exited,
        ..ContainerStatus::default()
    };
    ObservedPod::new(Vec::new(), (0..instances).map(status).collect())
}

fn pull_error() -> ContainerStartError {
    let error = ContainerStartError::image(StartFailureReason::ImagePull, "not found".to_owned(), "web:1");
    error.with_absent_image()
}

#[test]
fn failed_pull_is_reported_as_backoff_after_a_fifth_of_its_delay() {
    let mut history = ContainerHistory::default();
    history.record_start_error("c", pull_error(), at(0));
    history.record_start_error("c", pull_error(), at(100));

    let failure = &history.start_failures["c"];
    assert_eq!(failure.retry_at, at(120));
    assert_eq!(failure.reason_at(at(103)), ("ErrImagePull", "not found".to_owned()));
    let message = r#"Back-off pulling image "web:1": ErrImagePull: not found"#;
    assert_eq!(failure.reason_at(at(104)), ("ImagePullBackOff", message.to_owned()));

    history.record_image_present("c", at(105));
    assert_eq!(history.start_failures["c"].retry_at, at(105));
    assert!(history.absent_images.is_empty());
}

#[test]
fn failed_post_start_hook_is_no_start_failure() {
    let mut history = ContainerHistory::default();
    history.record_start_error(
        "c",
        ContainerStartError::new(StartFailureReason::PostStartHook, String::new()),
        at(0),
    );
    assert!(history.start_failures.is_empty());

    history.record_start_error("c", ContainerStartError::new(StartFailureReason::Run, String::new()), at(0));
    assert_eq!(history.start_failures["c"].retry_at, at(10));
}

#[test]
fn new_image_discards_the_failure_of_a_start_in_flight() {
    let [old, new] =
        ["web:1", "web:2"].map(|image| containers(&pod_with(json!({"name": "c", "image": image}))));
    let operations = Operations::from_iter([PodOperationKey::Start("c".to_owned())]);
    let mut history = ContainerHistory::default();

    history.record_spec_change(&old, &new, &operations);
    history.record_start_error("c", pull_error(), at(0));
    assert!(history.start_failures.is_empty());

    history.begin_start("c", &exited(0), MAX_BACKOFF, at(0));
    history.record_start_error("c", pull_error(), at(0));
    assert!(history.start_failures.contains_key("c"));
}

#[test]
fn crash_backoff_spares_only_a_first_instance_that_was_stopped() {
    let cases = [
        (1, StopCause::Termination, true),
        (1, StopCause::FailedProbe, false),
        (2, StopCause::FailedProbe, true),
    ];
    for (instances, cause, expected) in cases {
        let mut history = ContainerHistory::default();
        history.begin_stop(&id(instances - 1), cause, at(0));
        history.begin_start("c", &exited(instances), MAX_BACKOFF, at(0));
        assert_eq!(history.crash_backoffs.contains_key("c"), expected, "{instances} {cause:?}");
    }
}

#[test]
fn sandbox_failure_does_not_shorten_the_replacement_backoff() {
    let mut sandbox = SandboxHistory::default();
    sandbox.record_replacement(at(0));
    sandbox.record_replacement(at(10));
    sandbox.record_failure(at(12));
    assert_eq!(sandbox.retry_at, Some(at(30)));
}

#[test]
fn volume_change_during_a_mount_causes_another_mount() {
    let mut volumes = VolumeState::default();
    volumes.begin_mount();
    volumes.record_source_change();
    volumes.record_mounted();
    assert!(volumes.needs_remount(None, at(0)));

    volumes.begin_mount();
    assert!(!volumes.needs_remount(Some(at(1)), at(0)));
    assert!(volumes.needs_remount(Some(at(1)), at(1)));
}

#[test]
fn volume_source_change_ends_the_retry_delay() {
    let mut volumes = VolumeState::default();
    volumes.record_mounted();
    volumes.record_failure(at(2));
    assert!(!volumes.needs_remount(None, at(0)));

    volumes.record_source_change();
    assert!(volumes.needs_remount(None, at(0)));
}

#[test]
fn reported_readiness_is_adopted_only_before_the_first_probe_result() {
    let mut pod = pod_with(json!({"name": "c", "readinessProbe": {}}));
    let containers = containers(&pod);
    let mut unprobed = ProbeResults::default();
    assert!(!unprobed.track(&pod, &containers[0], &id(0)).ready);
    let mut probed = unprobed.clone();
    probed.record(&containers[0], &id(0), ProbeType::Readiness, false);

    let status = json!({"containerStatuses": [{"name": "c", "containerID": "fake://c-0", "ready": true}]});
    pod.status = serde_json::from_value(status).unwrap();
    let is_ready = |mut results: ProbeResults| {
        results.adopt_reported(&pod, &containers, &exited(1));
        results.get(&id(0)).unwrap().ready
    };
    assert_eq!([unprobed, probed].map(is_ready), [true, false]);
}

#[test]
fn failed_liveness_probe_brings_its_own_grace_period() {
    let pod = pod_with(json!({"name": "c", "livenessProbe": {"terminationGracePeriodSeconds": 3}}));
    let container = &containers(&pod)[0];
    let mut results = ProbeResults::default();
    results.track(&pod, container, &id(0));

    results.record(container, &id(0), ProbeType::Liveness, false);
    let failure = results.failure(&id(0)).unwrap();
    assert_eq!((failure.cause, failure.grace), ("failed liveness probe", Some(3)));
}

#[test]
fn resize_events_are_not_repeated() {
    let pod = pod_with(json!({"name": "c"}));
    let pending = PendingResize { reason: PendingResizeReason::Deferred, message: "full".to_owned() };
    let mut resize = ResizeState::new(&pod);

    assert!(resize.set_pending(&pod, Some(pending.clone())).is_some());
    assert_eq!(resize.set_pending(&pod, Some(pending)), None);

    resize.begin(&pod);
    assert_eq!(resize.record_attempt(Err("a".to_owned())), Some(ResizeEvent::Failed("a".to_owned())));
    assert_eq!(resize.record_attempt(Err("b".to_owned())), None);
    assert_eq!([resize.complete(), resize.complete()], [Some(ResizeEvent::Completed), None]);
}

#[test]
fn second_termination_keeps_the_reason_and_can_only_shorten_the_grace_period() {
    let termination = |reason, grace| PodTermination { grace, ..PodTermination::new(reason, String::new()) };
    let mut state = PodWorkerState::default();

    state.terminate(termination(TerminationReason::DeadlineExceeded, None), 30, at(0));
    state.terminate(termination(TerminationReason::Evicted, Some(1)), 30, at(5));
    state.terminate(termination(TerminationReason::NodeShutdown, Some(20)), 30, at(5));
    let request = termination(TerminationReason::DeadlineExceeded, Some(6));
    assert_eq!(state.termination, Some(ActiveTermination { request, since: at(0) }));
}

#[test]
fn rejection_leaves_an_earlier_eviction_as_it_is() {
    let eviction = PodTermination::new(TerminationReason::Evicted, "low on memory".to_owned());
    let mut state = PodWorkerState::default();

    state.terminate(eviction.clone(), 30, at(0));
    state.reject(PodRejection::new("VolumeAttachmentLimitExceeded", "full"), at(1));
    assert_eq!(state.termination, Some(ActiveTermination { request: eviction, since: at(0) }));
}
