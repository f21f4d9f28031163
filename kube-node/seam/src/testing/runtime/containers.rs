use super::harness::{RuntimeHarness, TestPod, if_supported, wait_until};
use crate::Error;
use crate::{
    ContainerConfig, ContainerFilter, ContainerId, ContainerReason, ContainerState, Resources, SandboxId,
};

pub(super) async fn are_listed_as_made(harness: &RuntimeHarness) {
    let pod = harness.run_pod("made").await;
    let config = ContainerConfig { attempt: 7, ..pod.config("c", &harness.polite).await };
    let id = harness.runtime.create_container(&pod.id, &config, &pod.config).await.unwrap();
    let status = pod.container(&id).await;
    assert_eq!((&status.id, &status.sandbox), (&id, &pod.id));
    assert_eq!((status.name.as_str(), status.attempt), ("c", 7));
    assert_eq!((status.reason, status.finished_at), (ContainerReason::None, None), "it has not ended");
    if !pod.starts_on_create().await {
        assert_eq!((status.state, status.started_at), (ContainerState::Created, None), "it has not run yet");
    }
    assert_eq!(status.labels, config.labels, "labels are returned unchanged");
    assert_eq!(status.annotations, config.annotations, "annotations are returned unchanged");
    assert_eq!(status.image, config.user_image, "the image is told as the user wrote it");
    assert!(!status.image_ref.is_empty());
    assert_eq!(status.log_path, pod.config.log_dir.join("c/0.log"));
    pod.remove().await;
}

pub(super) async fn are_selected(harness: &RuntimeHarness) {
    let one = harness.run_pod("one").await;
    let two = harness.run_pod("two").await;
    let created = one.create("created", &harness.polite).await;
    let running = two.run("running", &harness.polite).await;
    let labelled = |name: &str| ContainerFilter {
        labels: [("io.kubernetes.container.name".to_owned(), name.to_owned())].into(),
        ..ContainerFilter::default()
    };
    let in_pod =
        |pod: &TestPod<'_>| ContainerFilter { sandbox: Some(pod.id.clone()), ..ContainerFilter::default() };
    let in_state = |state| ContainerFilter { state: Some(state), ..ContainerFilter::default() };
    let (in_created, in_running) = match one.starts_on_create().await {
        true => (vec![], vec![&created, &running]),
        false => (vec![&created], vec![&running]),
    };
    let cases = [
        (ContainerFilter::default(), vec![&created, &running]),
        (ContainerFilter::by_id(running.clone()), vec![&running]),
        (ContainerFilter::by_id(ContainerId("none".into())), vec![]),
        (in_pod(&one), vec![&created]),
        (ContainerFilter { sandbox: Some(SandboxId("none".into())), ..ContainerFilter::default() }, vec![]),
        (in_state(ContainerState::Created), in_created),
        (in_state(ContainerState::Running), in_running),
        (in_state(ContainerState::Exited), vec![]),
        (labelled("running"), vec![&running]),
        (labelled("none"), vec![]),
        (ContainerFilter { sandbox: Some(one.id.clone()), ..labelled("running") }, vec![]),
    ];
    for (filter, mut expected) in cases {
        let listed = harness.runtime.containers(&filter).await.unwrap();
        let mut ids: Vec<_> = listed.iter().map(|status| &status.id).collect();
        ids.sort();
        expected.sort();
        assert_eq!(ids, expected, "{filter:?}");
    }
    one.remove().await;
    two.remove().await;
}

pub(super) async fn have_one_name_each(harness: &RuntimeHarness) {
    let pod = harness.run_pod("names").await;
    let config = pod.config("c", &harness.polite).await;
    let create =
        async |config: &ContainerConfig| harness.runtime.create_container(&pod.id, config, &pod.config).await;
    let first = create(&config).await.unwrap();
    let duplicate = create(&config).await;
    assert!(matches!(duplicate, Err(Error::Conflict(_))), "a second one of name and attempt: {duplicate:?}");
    let next = create(&ContainerConfig { attempt: 1, ..config.clone() }).await.unwrap();
    assert_ne!(first, next);
    harness.runtime.remove_container(&first).await.unwrap();
    create(&config).await.expect("the name of a removed container is free");
    pod.remove().await;
}

pub(super) async fn need_a_ready_sandbox(harness: &RuntimeHarness) {
    let pod = harness.run_pod("late").await;
    let config = pod.config("c", &harness.polite).await;
    let unknown_sandbox = SandboxId("none".into());
    let without_sandbox = harness.runtime.create_container(&unknown_sandbox, &config, &pod.config).await;
    assert!(matches!(without_sandbox, Err(Error::NotFound { .. })), "without a sandbox: {without_sandbox:?}");
    harness.runtime.stop_sandbox(&pod.id).await.unwrap();
    let after_stop = harness.runtime.create_container(&pod.id, &config, &pod.config).await;
    assert!(matches!(after_stop, Err(Error::Conflict(_))), "in a stopped sandbox: {after_stop:?}");
    pod.remove().await;
}

pub(super) async fn start_once(harness: &RuntimeHarness) {
    let runtime = &harness.runtime;
    let pod = harness.run_pod("start").await;
    let id = pod.run("c", &harness.polite).await;
    let status = pod.container(&id).await;
    assert_eq!(status.state, ContainerState::Running, "it runs when starting returns");
    assert!(status.started_at.is_some_and(|at| at >= status.created_at), "{status:?}");
    if pod.starts_on_create().await {
        return pod.remove().await;
    }
    let again = runtime.start_container(&id).await;
    assert!(matches!(again, Err(Error::Conflict(_))), "starting a running container: {again:?}");
    runtime.stop_container(&id, std::time::Duration::ZERO, None).await.unwrap();
    let again = runtime.start_container(&id).await;
    assert!(matches!(again, Err(Error::Conflict(_))), "starting an exited container: {again:?}");
    assert_eq!(pod.container(&id).await.state, ContainerState::Exited);
    let missing = runtime.start_container(&ContainerId("none".into())).await;
    assert!(matches!(missing, Err(Error::NotFound { .. })), "starting none: {missing:?}");
    pod.remove().await;
}

pub(super) async fn print_into_their_log(harness: &RuntimeHarness) {
    let runtime = &harness.runtime;
    let pod = harness.run_pod("log").await;
    let id = pod.run_until_up("c", &harness.polite).await;
    let path = pod.container(&id).await.log_path;
    let text = std::fs::read_to_string(&path).unwrap();
    let timestamp = text.split(' ').next().unwrap_or_default();
    assert!(timestamp.parse::<jiff::Timestamp>().is_ok(), "an entry begins with its time: {text}");
    std::fs::rename(&path, path.with_extension("old")).unwrap();
    if if_supported(runtime.reopen_log(&id).await).is_some() {
        wait_until("the log is opened again", || async { path.exists() }).await;
        let missing = runtime.reopen_log(&ContainerId("none".into())).await;
        assert!(matches!(missing, Err(Error::NotFound { .. })), "the log of none: {missing:?}");
    }
    let silent = ContainerConfig { log_path: "".into(), ..pod.config("silent", &harness.polite).await };
    let silent = runtime.create_container(&pod.id, &silent, &pod.config).await.unwrap();
    runtime.start_container(&silent).await.unwrap();
    assert_eq!(
        pod.container(&silent).await.log_path.as_os_str(),
        "",
        "without a log there is no path to one"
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
    match runtime.update_container(&id, &resources).await {
        // In-place resize is optional, but a runtime without it must return `Unsupported`.
        Err(Error::Unsupported(_)) => return pod.remove().await,
        result => result.expect("a running container gets other resources"),
    }
    if let Some(found) = runtime.container_resources(&id).await.unwrap() {
        assert_eq!((found.memory_limit, found.cpu_quota), (resources.memory_limit, resources.cpu_quota));
    }
    let before_start = runtime.update_container(&created, &resources).await;
    // Some runtimes, including containerd, accept a resource update for a container that has not started, and
    // apply it at the start.
    assert!(
        matches!(before_start, Ok(()) | Err(Error::Conflict(_))),
        "a container that does not run: {before_start:?}"
    );
    runtime.update_sandbox(&pod.id, &resources).await.unwrap();
    pod.remove().await;
}

pub(super) async fn are_measured_while_they_run(harness: &RuntimeHarness) {
    let pod = harness.run_pod("stats").await;
    let id = pod.run_until_up("c", &harness.polite).await;
    let filter = ContainerFilter { sandbox: Some(pod.id.clone()), ..ContainerFilter::default() };
    let stats = harness.runtime.stats(&filter).await.unwrap();
    let measured = Vec::from_iter(stats.iter().map(|stats| &stats.id));
    // The default reports no metrics.
    assert!(measured.is_empty() || measured == [&id], "only the running container is measured: {measured:?}");
    harness.runtime.stop_container(&id, std::time::Duration::ZERO, None).await.unwrap();
    assert_eq!(harness.runtime.stats(&filter).await.unwrap(), [], "what has ended uses nothing");
    pod.remove().await;
}
