//! Checks of how containers end: exits, start errors, stopping and removal.

use std::time::Duration;

use tokio::time::Instant;

use super::harness::{KILLED_EXIT_CODE, RuntimeHarness};
use crate::testing::rule::{Call, is_failed};
use crate::{ContainerId, ContainerReason, ContainerState, ContainerStatus};

/// A grace period long enough that it only expires if the runtime is faulty.
const LONG_GRACE_PERIOD: Duration = Duration::from_secs(600);
const START_ERROR_EXIT_CODE: i32 = 128;

pub(super) async fn an_exit_is_kept(harness: &RuntimeHarness) {
    let pod = harness.run_pod("exit").await;
    let id = pod.run("c", &harness.exits).await;

    let status = pod.wait_for_exit(&id).await;
    assert_eq!(
        (status.exit_code, status.reason),
        (3, ContainerReason::Error),
        "an exited container has the exit code of its process"
    );
    assert!(
        status.started_at.is_some() && status.finished_at >= status.started_at,
        "an exited container has its start and finish times: {status:?}"
    );

    let log = std::fs::read_to_string(&status.log_path).unwrap_or_default();
    assert!(
        log.contains(" stdout F up\n"),
        "the log is complete once the container is listed as exited: {log}"
    );
    pod.remove().await;
}

pub(super) async fn what_cannot_be_executed_is_a_start_error(harness: &RuntimeHarness) {
    let rule = "a command that cannot be executed is `Failed`";
    let pod = harness.run_pod("broken").await;

    // Without a separate start, a runtime may report the failure from the call or as an exit.
    if pod.starts_on_create().await {
        let config = pod.config("c", &harness.broken).await;
        match harness.runtime.create_container(&pod.id, &config, &pod.config).in_time(rule).await {
            Ok(id) => assert_ne!(pod.wait_for_exit(&id).await.exit_code, 0, "{rule}"),
            Err(error) => assert!(is_failed(&error), "{rule}: got {error:?}"),
        }
        return pod.remove().await;
    }

    let id = pod.create("c", &harness.broken).await;
    harness.runtime.start_container(&id).fails(rule, is_failed).await;

    let rule = "a container that fails to start has exited with `StartError`";
    assert_exited(&pod.container(&id).await, ContainerReason::StartError, START_ERROR_EXIT_CODE, rule);
    pod.remove().await;
}

pub(super) async fn stopping_asks_first(harness: &RuntimeHarness) {
    let pod = harness.run_pod("polite").await;
    let id = pod.run_until_up("c", &harness.polite).await;

    let stop = harness.runtime.stop_container(&id, LONG_GRACE_PERIOD, None);
    stop.succeeds("`stop_container` returns as soon as the process has exited").await;
    let status = pod.container(&id).await;
    assert_exited(&status, ContainerReason::Completed, 0, "`stop_container` sends the stop signal first");

    harness.stop_container(&id, LONG_GRACE_PERIOD).await;
    assert_eq!(pod.container(&id).await, status, "stopping again changes nothing");
    pod.remove().await;
}

pub(super) async fn stopping_kills_after_the_grace(harness: &RuntimeHarness) {
    let pod = harness.run_pod("deaf").await;
    for (name, grace) in [("at-once", Duration::ZERO), ("later", Duration::from_secs(1))] {
        let id = pod.run_until_up(name, &harness.deaf).await;

        let started = Instant::now();
        let stop = harness.runtime.stop_container(&id, grace, None);
        stop.succeeds("`stop_container` kills after the grace period").await;
        assert!(started.elapsed() >= grace, "a container gets its whole grace period");

        let rule = "a killed container has exited with code 137";
        assert_exited(&pod.container(&id).await, ContainerReason::Error, KILLED_EXIT_CODE, rule);
    }
    pod.remove().await;
}

pub(super) async fn a_shorter_grace_shortens(harness: &RuntimeHarness) {
    let pod = harness.run_pod("shorter").await;
    let id = pod.run_until_up("c", &harness.deaf).await;
    let long_stop = harness.runtime.stop_container(&id, LONG_GRACE_PERIOD, None);
    let short_stop = async {
        // The container exits even if the first call takes longer than this to begin.
        tokio::time::sleep(Duration::from_millis(100)).await;
        harness.runtime.stop_container(&id, Duration::from_secs(1), None).await
    };

    let both = async { tokio::try_join!(long_stop, short_stop) };
    both.succeeds("a second `stop_container` shortens the grace period, and both calls return").await;
    let exit_code = pod.container(&id).await.exit_code;
    assert_eq!(exit_code, KILLED_EXIT_CODE, "a killed container has exited with code 137");
    pod.remove().await;
}

pub(super) async fn removing_kills(harness: &RuntimeHarness) {
    let pod = harness.run_pod("remove").await;
    let running = pod.run_until_up("running", &harness.deaf).await;
    let created = pod.create("created", &harness.polite).await;
    let log = pod.container(&running).await.log_path;

    // The second round checks idempotency.
    for _ in 0..2 {
        harness.remove_container(&running).await;
        harness.remove_container(&created).await;
    }
    assert_eq!(pod.containers().await, [], "a removed container is not listed");
    assert!(log.exists(), "`remove_container` keeps the log file");
    pod.remove().await;
}

pub(super) async fn what_is_not_there_is_gone(harness: &RuntimeHarness) {
    let unknown = ContainerId("none".into());
    harness.stop_container(&unknown, LONG_GRACE_PERIOD).await;
    harness.remove_container(&unknown).await;
}

#[track_caller]
fn assert_exited(status: &ContainerStatus, reason: ContainerReason, exit_code: i32, rule: &str) {
    assert_eq!(
        (status.state, status.reason, status.exit_code),
        (ContainerState::Exited, reason, exit_code),
        "{rule}"
    );
}
