//! Checks of creating, starting, listing, measuring and resizing containers.

use std::time::Duration;

use super::harness::{RuntimeHarness, TestPod};
use crate::testing::rule::{Call, is_conflict, is_not_found, wait_until};
use crate::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerReason, ContainerState, Error, Resources,
    SandboxId, StatsScope,
};

pub(super) async fn are_listed_as_made(harness: &RuntimeHarness) {
    let pod = harness.run_pod("made").await;
    let config = ContainerConfig { attempt: 7, ..pod.config("c", &harness.polite).await };
    let id = pod.create_with(&config).await;

    let status = pod.container(&id).await;
    assert_eq!((&status.id, &status.sandbox), (&id, &pod.id), "a container has its ID and sandbox");
    assert_eq!((status.name.as_str(), status.attempt), ("c", 7), "a container has its name and attempt");
    assert_eq!(
        (status.reason, status.finished_at),
        (ContainerReason::None, None),
        "a new container has not ended"
    );
    if !pod.starts_on_create().await {
        assert_eq!(
            (status.state, status.started_at),
            (ContainerState::Created, None),
            "a new container has not started"
        );
    }

    assert_eq!(status.labels, config.labels, "labels are returned unchanged");
    assert_eq!(status.annotations, config.annotations, "annotations are returned unchanged");
    assert_eq!(status.image, config.user_image, "`image` is the `user_image`");
    assert!(!status.image_ref.is_empty(), "a container has an `image_ref`");
    assert_eq!(
        status.log_path,
        pod.config.log_dir.join("c/0.log"),
        "`log_path` is under the sandbox's `log_dir`"
    );
    pod.remove().await;
}

pub(super) async fn are_selected(harness: &RuntimeHarness) {
    let one = harness.run_pod("one").await;
    let two = harness.run_pod("two").await;
    let created = one.create("created", &harness.polite).await;
    let running = two.run("running", &harness.polite).await;

    let (in_created, in_running) = if one.starts_on_create().await {
        (vec![], vec![&created, &running])
    } else {
        (vec![&created], vec![&running])
    };
    let cases = [
        (ContainerFilter::default(), vec![&created, &running]),
        (ContainerFilter::by_id(running.clone()), vec![&running]),
        (ContainerFilter::by_id(ContainerId("none".into())), vec![]),
        (one.container_filter(), vec![&created]),
        (ContainerFilter { sandbox: Some(SandboxId("none".into())), ..ContainerFilter::default() }, vec![]),
        (in_state(ContainerState::Created), in_created),
        (in_state(ContainerState::Running), in_running),
        (in_state(ContainerState::Exited), vec![]),
        (with_name_label("running"), vec![&running]),
        (with_name_label("none"), vec![]),
        (ContainerFilter { sandbox: Some(one.id.clone()), ..with_name_label("running") }, vec![]),
    ];

    for (filter, mut expected) in cases {
        // A runtime may list containers in any order.
        let listed = harness.containers(&filter).await;
        let mut ids: Vec<_> = listed.iter().map(|status| &status.id).collect();
        ids.sort();
        expected.sort();
        assert_eq!(ids, expected, "`containers` applies the filter {filter:?}");
    }
    one.remove().await;
    two.remove().await;
}

pub(super) async fn have_one_name_each(harness: &RuntimeHarness) {
    let runtime = &harness.runtime;
    let pod = harness.run_pod("names").await;
    let config = pod.config("c", &harness.polite).await;
    let first = pod.create_with(&config).await;

    let rule = "a second container of the same name and attempt is a `Conflict`";
    runtime.create_container(&pod.id, &config, &pod.config).fails(rule, is_conflict).await;

    let rule = "the next attempt is created beside the last one";
    let next_attempt = ContainerConfig { attempt: 1, ..config.clone() };
    let next = runtime.create_container(&pod.id, &next_attempt, &pod.config).succeeds(rule).await;
    assert_ne!(first, next, "each attempt gets its own ID");

    let rule = "the name of a removed container is free";
    harness.remove_container(&first).await;
    runtime.create_container(&pod.id, &config, &pod.config).succeeds(rule).await;
    pod.remove().await;
}

pub(super) async fn need_a_ready_sandbox(harness: &RuntimeHarness) {
    let runtime = &harness.runtime;
    let pod = harness.run_pod("late").await;
    let config = pod.config("c", &harness.polite).await;

    let rule = "creating a container in an unknown sandbox is `NotFound`";
    let unknown = SandboxId("none".into());
    runtime.create_container(&unknown, &config, &pod.config).fails(rule, is_not_found).await;

    let rule = "creating a container in a stopped sandbox is a `Conflict`";
    harness.stop_sandbox(&pod.id).await;
    runtime.create_container(&pod.id, &config, &pod.config).fails(rule, is_conflict).await;
    pod.remove().await;
}

pub(super) async fn start_once(harness: &RuntimeHarness) {
    let runtime = &harness.runtime;
    let pod = harness.run_pod("start").await;
    let id = pod.run("c", &harness.polite).await;
    let status = pod.container(&id).await;
    assert_eq!(status.state, ContainerState::Running, "a container runs once `start_container` has returned");
    assert!(
        status.started_at.is_some_and(|at| at >= status.created_at),
        "a running container has a start time: {status:?}"
    );

    // The default `start_container` refuses nothing.
    if pod.starts_on_create().await {
        return pod.remove().await;
    }

    runtime.start_container(&id).fails("starting a running container is a `Conflict`", is_conflict).await;
    harness.stop_container(&id, Duration::ZERO).await;
    runtime.start_container(&id).fails("starting an exited container is a `Conflict`", is_conflict).await;
    assert_eq!(pod.container(&id).await.state, ContainerState::Exited, "an exited container stays exited");

    let rule = "starting an unknown container is `NotFound`";
    runtime.start_container(&ContainerId("none".into())).fails(rule, is_not_found).await;
    pod.remove().await;
}

pub(super) async fn print_into_their_log(harness: &RuntimeHarness) {
    let runtime = &harness.runtime;
    let pod = harness.run_pod("log").await;
    let id = pod.run_until_up("c", &harness.polite).await;

    let path = pod.container(&id).await.log_path;
    let text = std::fs::read_to_string(&path).unwrap();
    let timestamp = text.split(' ').next().unwrap_or_default();
    assert!(timestamp.parse::<jiff::Timestamp>().is_ok(), "a log line begins with an RFC 3339 time: {text}");

    // Log rotation renames the file, and then asks the runtime to reopen it.
    std::fs::rename(&path, path.with_extension("old")).unwrap();
    let reopened =
        runtime.reopen_log(&id).if_supported("`reopen_log` succeeds for a running container").await;
    if reopened.is_some() {
        wait_until("`reopen_log` creates the log file again", || async { path.exists() }).await;

        let rule = "the log of an unknown container is `NotFound`";
        runtime.reopen_log(&ContainerId("none".into())).fails(rule, is_not_found).await;
    }

    let without_log = ContainerConfig { log_path: "".into(), ..pod.config("silent", &harness.polite).await };
    let silent = pod.create_with(&without_log).await;
    harness.start_container(&silent).await;
    assert_eq!(
        pod.container(&silent).await.log_path.as_os_str(),
        "",
        "a container without a log has an empty `log_path`"
    );
    pod.remove().await;
}

pub(super) async fn get_other_resources(harness: &RuntimeHarness) {
    let runtime = &harness.runtime;
    let pod = harness.run_pod("resources").await;
    let created = pod.create("created", &harness.polite).await;
    let id = pod.run("c", &harness.polite).await;

    let resources = Resources {
        cpu_quota: Some(50_000),
        cpu_period: Some(100_000),
        memory_limit: Some(256 << 20),
        ..Resources::default()
    };
    let resized =
        runtime.update_container(&id, &resources).if_supported("a running container is resized").await;
    if resized.is_none() {
        return pod.remove().await;
    }

    let raised = Resources { memory_limit: Some(512 << 20), ..Resources::default() };
    runtime.update_container(&id, &raised).succeeds("a container is resized again").await;
    if let Some(found) = runtime.container_resources(&id).succeeds("`container_resources` succeeds").await {
        assert_eq!(found.memory_limit, raised.memory_limit, "`update_container` applies the limits");
        assert_eq!(found.cpu_quota, resources.cpu_quota, "`update_container` leaves unset limits unchanged");
    }

    // Some runtimes, including containerd, accept a resource update for a container that has not started, and
    // apply it at the start.
    let rule = "resizing a created container succeeds or is a `Conflict`";
    let before_start = runtime.update_container(&created, &resources).in_time(rule).await;
    assert!(matches!(before_start, Ok(()) | Err(Error::Conflict(_))), "{rule}: got {before_start:?}");
    runtime.update_sandbox(&pod.id, &resources).succeeds("`update_sandbox` succeeds").await;
    pod.remove().await;
}

pub(super) async fn are_measured_while_they_run(harness: &RuntimeHarness) {
    let pod = harness.run_pod("stats").await;
    let id = pod.run_until_up("c", &harness.polite).await;

    // A runtime without metrics reports none, and one that samples periodically none yet.
    for scope in [StatsScope::All, StatsScope::CpuAndMemory] {
        let ids = measured_containers(&pod, scope).await;
        assert!(
            ids.is_empty() || ids == [id.clone()],
            "`stats` has one sample for each running container: {ids:?}"
        );
    }

    harness.stop_container(&id, Duration::ZERO).await;
    assert_eq!(measured_containers(&pod, StatsScope::All).await, [], "`stats` omits an exited container");
    pod.remove().await;
}

/// Returns the container ID of each sample that `stats` reports for a pod.
async fn measured_containers(pod: &TestPod<'_>, scope: StatsScope) -> Vec<ContainerId> {
    let samples =
        pod.harness.runtime.stats(&pod.container_filter(), scope).succeeds("`stats` succeeds").await;
    samples.into_iter().map(|sample| sample.id).collect()
}

fn in_state(state: ContainerState) -> ContainerFilter {
    ContainerFilter { state: Some(state), ..ContainerFilter::default() }
}

fn with_name_label(name: &str) -> ContainerFilter {
    ContainerFilter {
        labels: [("io.kubernetes.container.name".to_owned(), name.to_owned())].into(),
        ..ContainerFilter::default()
    }
}
