//! Checks of `exec`, `attach` and `port_forward`, all of which a runtime may leave unsupported.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::harness::{KILLED_EXIT_CODE, RuntimeHarness, TestPod};
use crate::testing::rule::{Call, WAIT_TIMEOUT, is_conflict, is_not_found, is_unsupported};
use crate::{
    ContainerConfig, ContainerId, ContainerState, Error, ExecOutput, ExecRequest, ExecSession, SandboxId,
};

const EXEC_SUCCEEDS: &str = "`exec` succeeds in a running container";
const HAS_STREAMS: &str = "a session has exactly the streams that were requested";

fn exec_request(command: &[String]) -> ExecRequest {
    ExecRequest { command: command.to_vec(), stdout: true, stderr: true, ..ExecRequest::default() }
}

pub(super) async fn a_command_has_input_and_output(harness: &RuntimeHarness) {
    let pod = harness.run_pod("cat").await;
    let id = pod.run("c", &harness.polite).await;
    let with_input = ExecRequest { stdin: true, ..exec_request(&harness.cat) };
    let Some(mut session) = harness.runtime.exec(&id, with_input).if_supported(EXEC_SUCCEEDS).await else {
        return pod.remove().await;
    };
    let mut stdin = session.stdin.take().expect(HAS_STREAMS);
    let mut stdout = session.stdout.take().expect(HAS_STREAMS);

    let text = "line\n".repeat(40_000);
    let write = async {
        stdin.write_all(text.as_bytes()).await?;
        stdin.flush().await
    };
    let mut read = vec![0; text.len()];
    let rule = "a command's input and output are streamed unchanged";
    let copy = async { tokio::try_join!(write, stdout.read_exact(&mut read)) };
    copy.succeeds(rule).await;
    assert!(read == text.as_bytes(), "{rule}");

    if harness.ends_input {
        let rule = "shutting standard input down gives the command EOF";
        stdin.shutdown().succeeds(rule).await;
        assert_eq!(stdout.read_to_end(&mut Vec::new()).succeeds(rule).await, 0, "{rule}");
        assert_eq!(session.exit.succeeds(rule).await, 0, "{rule}");
    }
    pod.remove().await;
}

pub(super) async fn only_the_streams_asked_for_are_there(harness: &RuntimeHarness) {
    let pod = harness.run_pod("asked").await;
    let id = pod.run("c", &harness.polite).await;
    let all = ExecRequest { stdin: true, ..exec_request(&harness.cat) };
    let cases = [
        (all.clone(), vec!["stdin", "stdout", "stderr"]),
        (ExecRequest { stdin: false, stderr: false, ..all.clone() }, vec!["stdout"]),
        // A terminal merges standard error into standard output.
        (ExecRequest { tty: true, ..all }, vec!["stdin", "stdout", "resize"]),
    ];

    for (request, expected) in cases {
        let rule = format!("{HAS_STREAMS} (stdin, stdout, stderr, resize): {request:?}");
        let Some(session) = harness.runtime.exec(&id, request).if_supported(EXEC_SUCCEEDS).await else {
            break;
        };
        assert_eq!(stream_names(&session), expected, "{rule}");
    }
    pod.remove().await;
}

/// Returns the names of the streams that a session has.
fn stream_names(session: &ExecSession) -> Vec<&'static str> {
    let streams = [
        ("stdin", session.stdin.is_some()),
        ("stdout", session.stdout.is_some()),
        ("stderr", session.stderr.is_some()),
        ("resize", session.resize.is_some()),
    ];
    streams.into_iter().filter(|(_, is_present)| *is_present).map(|(name, _)| name).collect()
}

pub(super) async fn a_command_has_an_exit_code(harness: &RuntimeHarness) {
    let pod = harness.run_pod("code").await;
    let id = pod.run("c", &harness.polite).await;
    let expected = ExecOutput { stdout: b"out\n".to_vec(), stderr: b"err\n".to_vec(), exit_code: 5 };
    let rule = "a session delivers the command's outputs and exit code";

    // A runtime may treat a probe's command differently from a user's.
    for request in [ExecRequest::captured(&harness.fails, WAIT_TIMEOUT), exec_request(&harness.fails)] {
        if let Some(session) = harness.runtime.exec(&id, request).if_supported(EXEC_SUCCEEDS).await {
            assert_eq!(session.output(ExecOutput::LIMIT).succeeds(rule).await, expected, "{rule}");
        }
    }
    pod.remove().await;
}

pub(super) async fn a_command_has_a_deadline(harness: &RuntimeHarness) {
    let pod = harness.run_pod("deadline").await;
    let id = pod.run("c", &harness.polite).await;

    let run = harness.runtime.exec_sync(&id, &harness.lasts, Duration::from_secs(1));
    let rule = "a command that exceeds its timeout fails with `Deadline`";
    run.fails(rule, |error| matches!(error, Error::Deadline(_) | Error::Unsupported(_))).await;

    let state = pod.container(&id).await.state;
    assert_eq!(state, ContainerState::Running, "a command's timeout leaves the container running");
    pod.remove().await;
}

pub(super) async fn need_a_running_container(harness: &RuntimeHarness) {
    let pod = harness.run_pod("running").await;
    if !pod.starts_on_create().await {
        let created = pod.create("created", &harness.polite).await;
        check_refusal(&pod, &created, "streams of a created container are a `Conflict`", is_conflict).await;
    }

    let ended = pod.run("ended", &harness.exits).await;
    pod.wait_for_exit(&ended).await;
    check_refusal(&pod, &ended, "streams of an exited container are a `Conflict`", is_conflict).await;

    let unknown = ContainerId("none".into());
    check_refusal(&pod, &unknown, "streams of an unknown container are `NotFound`", is_not_found).await;

    let unknown = SandboxId("none".into());
    let rule = "a port of an unknown sandbox is `NotFound`";
    let forward = harness.runtime.port_forward(&unknown, 80);
    forward.fails(rule, |error| is_not_found(error) || is_unsupported(error)).await;
    pod.remove().await;
}

/// Checks that `exec`, with and without a timeout, and `attach` are refused as `rule` demands, or unsupported.
async fn check_refusal(pod: &TestPod<'_>, id: &ContainerId, rule: &str, is_expected: fn(&Error) -> bool) {
    let runtime = &pod.harness.runtime;
    let cat = &pod.harness.cat;
    let results = [
        runtime.exec(id, exec_request(cat)).in_time(rule).await,
        runtime.exec(id, ExecRequest::captured(cat, WAIT_TIMEOUT)).in_time(rule).await,
        runtime.attach(id, exec_request(&[])).in_time(rule).await,
    ];

    for result in results {
        let is_refused = result.as_ref().is_err_and(|error| is_expected(error) || is_unsupported(error));
        assert!(is_refused, "{rule}: got {result:?}");
    }
}

pub(super) async fn attaching_lasts_as_long_as_the_container(harness: &RuntimeHarness) {
    let pod = harness.run_pod("attach").await;
    let config = ContainerConfig { stdin: true, ..pod.config("c", &harness.echoes).await };
    let id = pod.create_with(&config).await;
    harness.start_container(&id).await;

    let Some(session) = attach_and_echo(harness, &id).await else { return pod.remove().await };
    drop(session);
    let state = pod.container(&id).await.state;
    assert_eq!(state, ContainerState::Running, "detaching leaves the container running");

    let session = attach_and_echo(harness, &id).await.expect("a container can be attached to again");
    harness.stop_container(&id, Duration::ZERO).await;
    let rule = "an attached session ends with the container's exit code";
    assert_eq!(session.exit.succeeds(rule).await, KILLED_EXIT_CODE, "{rule}");
    pod.remove().await;
}

/// Attaches to a container that echoes, and exchanges a line. Returns `None` if `attach` is unsupported.
async fn attach_and_echo(harness: &RuntimeHarness, id: &ContainerId) -> Option<ExecSession> {
    let request = ExecRequest { stdin: true, ..exec_request(&[]) };
    let attach = harness.runtime.attach(id, request);
    let mut session = attach.if_supported("`attach` succeeds for a running container").await?;

    let mut line = [0; 6];
    let echo = async {
        let stdin = session.stdin.as_mut().expect(HAS_STREAMS);
        stdin.write_all(b"hello\n").await?;
        stdin.flush().await?;
        session.stdout.as_mut().expect(HAS_STREAMS).read_exact(&mut line).await
    };
    let rule = "an attached session has the streams of the container's process";
    echo.succeeds(rule).await;
    assert_eq!(&line, b"hello\n", "{rule}");
    Some(session)
}
