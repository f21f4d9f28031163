use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::harness::{RuntimeHarness, TestPod, WAIT_TIMEOUT, if_supported, with_timeout};
use crate::Error;
use crate::{ContainerConfig, ContainerId, ContainerState, ExecOutput, ExecRequest, SandboxId};

fn exec_request(command: &[String]) -> ExecRequest {
    ExecRequest { command: command.to_vec(), stdout: true, stderr: true, ..ExecRequest::default() }
}

pub(super) async fn a_command_has_input_and_output(harness: &RuntimeHarness) {
    let pod = harness.run_pod("cat").await;
    let id = pod.run("c", &harness.polite).await;
    let with_input = ExecRequest { stdin: true, ..exec_request(&harness.cat) };
    let Some(mut session) = if_supported(harness.runtime.exec(&id, with_input).await) else {
        return pod.remove().await;
    };
    let mut stdin = session.stdin.take().unwrap();
    let text = "line\n".repeat(40_000);
    let write = async {
        stdin.write_all(text.as_bytes()).await.unwrap();
        stdin.flush().await.unwrap();
    };
    let mut stdout = session.stdout.take().unwrap();
    let mut read = vec![0; text.len()];
    let copied = async { tokio::join!(write, stdout.read_exact(&mut read)).1 };
    with_timeout("what goes in comes out", copied).await.unwrap();
    assert!(read == text.as_bytes(), "what goes in comes out as it is");
    if harness.ends_input {
        stdin.shutdown().await.unwrap();
        let mut more = Vec::new();
        with_timeout("the output ends", stdout.read_to_end(&mut more)).await.unwrap();
        assert_eq!(more, b"", "nothing more comes out");
        assert_eq!(with_timeout("the command ends", session.exit).await.unwrap(), 0);
    }
    pod.remove().await;
}

pub(super) async fn only_the_streams_asked_for_are_there(harness: &RuntimeHarness) {
    let pod = harness.run_pod("asked").await;
    let id = pod.run("c", &harness.polite).await;
    if if_supported(harness.runtime.exec(&id, exec_request(&harness.fails)).await).is_none() {
        return pod.remove().await;
    }
    let open_streams = async |request: ExecRequest| {
        let session = harness.runtime.exec(&id, request).await.unwrap();
        (
            session.stdin.is_some(),
            session.stdout.is_some(),
            session.stderr.is_some(),
            session.resize.is_some(),
        )
    };
    let all = ExecRequest { stdin: true, ..exec_request(&harness.cat) };
    assert_eq!(open_streams(all.clone()).await, (true, true, true, false));
    assert_eq!(
        open_streams(ExecRequest { stdin: false, stderr: false, ..all.clone() }).await,
        (false, true, false, false)
    );
    assert_eq!(
        open_streams(ExecRequest { tty: true, ..all }).await,
        (true, true, false, true),
        "with a terminal"
    );
    pod.remove().await;
}

pub(super) async fn a_command_has_an_exit_code(harness: &RuntimeHarness) {
    let pod = harness.run_pod("code").await;
    let id = pod.run("c", &harness.polite).await;
    if let Some(output) = if_supported(harness.runtime.exec_sync(&id, &harness.fails, WAIT_TIMEOUT).await) {
        assert_eq!(output, ExecOutput { stdout: b"out\n".to_vec(), stderr: b"err\n".to_vec(), exit_code: 5 });
    }
    let Some(mut session) = if_supported(harness.runtime.exec(&id, exec_request(&harness.fails)).await)
    else {
        return pod.remove().await;
    };
    let mut stdout = String::new();
    let mut stderr = String::new();
    let mut out = session.stdout.take().unwrap();
    let mut err = session.stderr.take().unwrap();
    let both = async { tokio::join!(out.read_to_string(&mut stdout), err.read_to_string(&mut stderr)) };
    let _ = with_timeout("the outputs end", both).await;
    assert_eq!((stdout.as_str(), stderr.as_str()), ("out\n", "err\n"));
    assert_eq!(with_timeout("the command ends", session.exit).await.unwrap(), 5);
    pod.remove().await;
}

pub(super) async fn a_command_has_a_deadline(harness: &RuntimeHarness) {
    let pod = harness.run_pod("deadline").await;
    let id = pod.run("c", &harness.polite).await;
    let result = harness.runtime.exec_sync(&id, &harness.lasts, Duration::from_secs(1)).await;
    assert!(
        matches!(result, Err(Error::Deadline(_) | Error::Unsupported(_))),
        "a command that takes too long: {result:?}"
    );
    assert_eq!(pod.container(&id).await.state, ContainerState::Running, "the container goes on");
    pod.remove().await;
}

pub(super) async fn need_a_running_container(harness: &RuntimeHarness) {
    let pod = harness.run_pod("running").await;
    let created = pod.create("created", &harness.polite).await;
    let ended = pod.run("ended", &harness.exits).await;
    pod.wait_for_exit(&ended).await;
    let created = (!pod.starts_on_create().await).then_some((&created, "a created container"));
    for (id, what) in created.into_iter().chain([(&ended, "an exited container")]) {
        for refused in streaming_errors(&pod, id).await {
            assert!(matches!(refused, Error::Conflict(_)), "streams of {what}: {refused:?}");
        }
    }
    for refused in streaming_errors(&pod, &ContainerId("none".into())).await {
        assert!(matches!(refused, Error::NotFound { .. }), "streams of none: {refused:?}");
    }
    let forwarded = harness.runtime.port_forward(&SandboxId("none".into()), 80).await.err();
    let is_expected_error = matches!(forwarded, Some(Error::NotFound { .. } | Error::Unsupported(_)));
    assert!(is_expected_error, "a port of none: {forwarded:?}");
    pod.remove().await;
}

/// Returns the errors from `exec`, `exec_sync` and `attach`, which all require a running container,
/// unless they are unsupported.
async fn streaming_errors(pod: &TestPod<'_>, id: &ContainerId) -> Vec<Error> {
    let runtime = &pod.harness.runtime;
    let cat = &pod.harness.cat;
    let attach = ExecRequest { command: Vec::new(), ..exec_request(cat) };
    let mut errors = vec![
        runtime.exec(id, exec_request(cat)).await.expect_err("exec is refused"),
        runtime.exec_sync(id, cat, WAIT_TIMEOUT).await.expect_err("exec is refused"),
        runtime.attach(id, attach).await.expect_err("attach is refused"),
    ];
    errors.retain(|error| !matches!(error, Error::Unsupported(_)));
    errors
}

pub(super) async fn attaching_lasts_as_long_as_the_container(harness: &RuntimeHarness) {
    let pod = harness.run_pod("attach").await;
    let config = ContainerConfig { stdin: true, ..pod.config("c", &harness.echoes).await };
    let id = harness.runtime.create_container(&pod.id, &config, &pod.config).await.unwrap();
    harness.runtime.start_container(&id).await.unwrap();
    let attach = ExecRequest { stdin: true, ..exec_request(&[]) };
    let session = async || {
        let mut session = if_supported(harness.runtime.attach(&id, attach.clone()).await)?;
        session.stdin.as_mut().unwrap().write_all(b"hello\n").await.unwrap();
        session.stdin.as_mut().unwrap().flush().await.unwrap();
        let mut line = [0; 6];
        with_timeout("a line comes back", session.stdout.as_mut().unwrap().read_exact(&mut line))
            .await
            .unwrap();
        assert_eq!(&line, b"hello\n");
        Some(session)
    };
    if session().await.is_none() {
        return pod.remove().await;
    }
    assert_eq!(
        pod.container(&id).await.state,
        ContainerState::Running,
        "detaching leaves the container alone"
    );
    let session = session().await.unwrap();
    harness.runtime.stop_container(&id, Duration::ZERO, None).await.unwrap();
    assert_eq!(with_timeout("the session ends with the container", session.exit).await.unwrap(), 137);
    pod.remove().await;
}
