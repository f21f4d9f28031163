use futures::FutureExt;
use k8s_openapi::api::core::v1::Pod;

use super::*;

fn pod(name: &str) -> Arc<PodInfo> {
    let pod = serde_json::json!({"metadata": {"name": name, "namespace": "ns"}});
    Arc::new(PodInfo::parse(serde_json::from_value::<Pod>(pod).unwrap()).unwrap())
}

fn condition(name: &str, message: &str) -> ApiWrite {
    ApiWrite::Condition {
        pod: pod(name),
        reason: FailureReason::Unschedulable,
        message: message.into(),
        nomination: NominatedNodeUpdate::Keep,
    }
}

fn eviction(name: &str) -> ApiWrite {
    ApiWrite::Eviction { victim: pod(name), preemptor: pod("by"), node: "n".into() }
}

fn describe(next: &OutboxPollResult, start: Instant) -> String {
    match next {
        OutboxPollResult::Write(ApiWrite::Condition { pod, message, .. }) => {
            format!("{} {message}", pod.name())
        }
        OutboxPollResult::Write(ApiWrite::Eviction { victim, .. }) => format!("evict {}", victim.name()),
        OutboxPollResult::Write(ApiWrite::Deallocation { key, .. }) => format!("deallocate {key}"),
        OutboxPollResult::Until(due) => format!("in {:?}", *due - start),
        OutboxPollResult::Wait => "wait".into(),
        OutboxPollResult::End => "end".into(),
    }
}

#[test]
fn outbox_sends_latest_write_per_pod_serially() {
    let mut state = OutboxState::default();
    let now = Instant::now();
    for write in [condition("a", "1"), condition("b", "1"), condition("a", "2")] {
        state.put(write, 0, now);
    }
    assert_eq!(describe(&state.next(now), now), "b 1");
    assert_eq!(describe(&state.next(now), now), "a 2");
    state.put(condition("a", "3"), 0, now);
    assert_eq!(describe(&state.next(now), now), "wait", "an older one is being written");
    state.finished("ns/a", WriteOutcome::TransientError, now);
    assert_eq!(describe(&state.next(now), now), "a 3", "the older one is not tried again");
    state.finished("ns/a", WriteOutcome::Done, now);
    state.closed = true;
    assert_eq!(describe(&state.next(now), now), "wait", "one may still fail");
    state.finished("ns/b", WriteOutcome::Done, now);
    assert_eq!(describe(&state.next(now), now), "end");
}

#[test]
fn repeated_eviction_keeps_queue_position_and_backoff() {
    let mut state = OutboxState::default();
    let now = Instant::now();
    for write in [eviction("a"), eviction("b"), eviction("a")] {
        state.put(write, 0, now);
    }
    assert_eq!(describe(&state.next(now), now), "evict a");
    assert_eq!(describe(&state.next(now), now), "evict b");
    state.finished("ns/a", WriteOutcome::TransientError, now);
    state.put(eviction("a"), 0, now);
    assert_eq!(describe(&state.next(now), now), "in 1s", "and its patience");
}

#[tokio::test]
async fn outbox_reports_permanently_failed_eviction() {
    let outbox = Outbox::default();
    for (write, attempt) in [
        (condition("a", "1"), WriteOutcome::PermanentError),
        (eviction("b"), WriteOutcome::Done),
        (eviction("c"), WriteOutcome::TransientError),
    ] {
        let key = Arc::clone(write.key());
        outbox.put(write);
        outbox.next().await;
        outbox.finished(&key, attempt);
    }
    assert!(outbox.wait_for_failed_eviction().now_or_never().is_none());
    outbox.put(eviction("d"));
    outbox.next().await;
    outbox.finished("ns/d", WriteOutcome::PermanentError);
    outbox.wait_for_failed_eviction().await;
    assert_eq!(outbox.take_failed_evictions(), ["ns/d".into()]);
    assert!(outbox.take_failed_evictions().is_empty());
}

#[test]
fn outbox_retries_with_exponential_backoff() {
    let mut state = OutboxState::default();
    let start = Instant::now();
    state.put(condition("a", "1"), 0, start);
    let mut now = start;
    for seconds in [1, 2, 4, 8, 16, 30, 30] {
        assert_eq!(describe(&state.next(now), start), "a 1");
        state.finished("ns/a", WriteOutcome::TransientError, now);
        assert_eq!(describe(&state.next(now), now), format!("in {seconds}s"));
        now += Duration::from_secs(seconds);
    }
}

#[test]
fn outbox_skips_cancelled_writes() {
    let mut state = OutboxState::default();
    let now = Instant::now();
    for write in [condition("a", "1"), condition("b", "1"), eviction("c"), eviction("d")] {
        state.put(write, 0, now);
    }
    state.cancel("ns/a", ApiWrite::is_condition);
    state.cancel("ns/c", ApiWrite::is_condition);
    state.cancel("ns/d", |_| true);
    assert_eq!(describe(&state.next(now), now), "b 1");
    state.cancel("ns/b", ApiWrite::is_condition);
    state.finished("ns/b", WriteOutcome::TransientError, now);
    assert_eq!(describe(&state.next(now), now), "evict c");
    assert_eq!(describe(&state.next(now), now), "wait");
    assert!(state.due.is_empty() && state.queued.is_empty());
}

#[tokio::test]
async fn outbox_wait_until_idle_blocks_on_in_flight_write() {
    let outbox = Outbox::default();
    outbox.put(condition("a", "1"));
    assert!(outbox.next().await.is_some());
    outbox.cancel_condition("ns/a");
    assert!(outbox.wait_until_idle("ns/b").now_or_never().is_some());
    let mut settled = std::pin::pin!(outbox.wait_until_idle("ns/a"));
    assert!(settled.as_mut().now_or_never().is_none());
    outbox.finished("ns/a", WriteOutcome::TransientError);
    settled.await;
}

#[test]
fn outbox_paces_retries_of_many_conditions() {
    let mut state = OutboxState::default();
    let now = Instant::now();
    for number in 0..=300 {
        state.put(condition(&number.to_string(), "full"), 0, now);
    }
    assert_eq!(describe(&state.next(now), now), "0 full");
    state.finished("ns/0", WriteOutcome::TransientError, now);
    assert_eq!(state.queued["ns/0"].due.at - now, Duration::from_secs(3));
}
