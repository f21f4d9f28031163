//! Tests of exec, attach and port forwarding.

use std::time::Duration;

use kube_node::Error;
use kube_node::internal::shim::{Frame, Request, ShimClient, StartExec, Streams};
use kube_node::seam::{ExecRequest, ExecSession, Runtime, TerminalSize};
use rustix::process::{Pid, Signal, kill_process};
use test_support::Deadline;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::node::{NodeFixture, in_netns, shell_container, skip};

fn command(argv: &[&str]) -> ExecRequest {
    let command = argv.iter().map(|word| (*word).to_owned()).collect();
    ExecRequest { command, stdout: true, stderr: true, ..ExecRequest::default() }
}

async fn finish(session: ExecSession) -> (String, i32) {
    let mut text = String::new();
    if let Some(mut stdout) = session.stdout {
        stdout.read_to_string(&mut text).await.unwrap();
    }
    (text, session.exit.await.unwrap())
}

#[tokio::test]
async fn as_root_exec_streams_stdin_stdout_and_exit_code() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let id = node.run(&pod, shell_container("c", "sleep 1000")).await;
    let output = node
        .seam()
        .exec_sync(
            &id,
            &["sh", "-c", "echo a; echo b >&2; exit 5"].map(str::to_owned),
            Duration::from_secs(20),
        )
        .await;
    let output = output.unwrap();
    assert_eq!((output.stdout, output.stderr, output.exit_code), (b"a\n".to_vec(), b"b\n".to_vec(), 5));
    let mut session = node.seam().exec(&id, ExecRequest { stdin: true, ..command(&["cat"]) }).await.unwrap();
    let mut stdin = session.stdin.take().unwrap();
    let big = "x".repeat(300_000);
    let text = big.clone();
    tokio::spawn(async move {
        stdin.write_all(text.as_bytes()).await.unwrap();
        stdin.shutdown().await.unwrap();
    });
    assert_eq!(finish(session).await, (big, 0));
    node.finish().await;
}

#[tokio::test]
async fn as_root_exec_fails_on_missing_command_or_timeout() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let id = node.run(&pod, shell_container("c", "sleep 1000")).await;
    let error = node.seam().exec(&id, command(&["nothing-like-that"])).await.unwrap_err();
    assert!(error.to_string().contains("nothing-like-that"), "{error}");
    let slow = ["sh", "-c", "echo $$ > /pid; sleep 1000"].map(str::to_owned);
    let has_started = ["sh", "-c", "test -s /pid"].map(str::to_owned);
    // On a busy machine, the timeout may expire before the process has written its PID.
    let deadline = Deadline::start();
    while node.seam().exec_sync(&id, &has_started, Duration::from_secs(60)).await.unwrap().exit_code != 0 {
        deadline.check();
        let error = node.seam().exec_sync(&id, &slow, Duration::from_millis(300)).await.unwrap_err();
        assert!(matches!(error, Error::Deadline(_)), "{error}");
    }
    // The process is killed when its session ends.
    let check =
        ["sh", "-c", "read pid < /pid; while test -d /proc/$pid; do sleep 0.02; done"].map(str::to_owned);
    let output = node.seam().exec_sync(&id, &check, Duration::from_secs(20)).await.unwrap();
    assert_eq!(output.exit_code, 0);
    node.finish().await;
}

#[tokio::test]
async fn as_root_exec_tty_applies_terminal_resize() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let id = node.run(&pod, shell_container("c", "sleep 1000")).await;
    // The resize and the input arrive on separate channels, in either order.
    let text = r#"read go; test "$TERM" = xterm || exit 5; tty; until test "$(stty size)" = "45 123"; do sleep 0.02; done; stty size; exit 4"#;
    let request = ExecRequest { tty: true, stdin: true, ..command(&["sh", "-c", text]) };
    let mut session = node.seam().exec(&id, request).await.unwrap();
    session.resize.as_ref().unwrap().send(TerminalSize { width: 123, height: 45 }).await.unwrap();
    let mut stdin = session.stdin.take().unwrap();
    stdin.write_all(b"go\n").await.unwrap();
    let (text, code) = tokio::time::timeout(Duration::from_secs(60), finish(session)).await.unwrap();
    assert!(text.contains("/dev/pts/") && text.contains("45 123"), "{text}");
    assert_eq!(code, 4);
    node.finish().await;
}

#[tokio::test]
async fn as_root_attach_connects_to_container_tty() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let mut config = shell_container("c", "read word; echo got $word; exit 9");
    config.tty = true;
    config.stdin = true;
    let id = node.run(&pod, config).await;
    let request = ExecRequest { stdin: true, stdout: true, tty: true, ..ExecRequest::default() };
    let mut session = node.seam().attach(&id, request).await.unwrap();
    let mut stdin = session.stdin.take().unwrap();
    stdin.write_all(b"hello\n").await.unwrap();
    let (text, code) = finish(session).await;
    assert!(text.contains("got hello"), "{text}");
    assert_eq!(code, 9);
    assert!(node.log(&id).await.iter().any(|line| line.contains("got hello")));
    node.finish().await;
}

#[tokio::test]
async fn as_root_port_forward_reaches_pod_loopback() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let netns = node.dir.path().join("run/netns").join(&pod.0.0);
    let server = in_netns(&netns, || {
        let listener = std::net::TcpListener::bind("127.0.0.1:8080").unwrap();
        std::thread::spawn(move || {
            use std::io::{Read, Write};
            let (mut socket, _) = listener.accept().unwrap();
            let mut text = String::new();
            socket.read_to_string(&mut text).unwrap();
            socket.write_all(text.to_uppercase().as_bytes()).unwrap();
        })
    });
    let server = server.join().unwrap();
    let mut stream = node.seam().port_forward(&pod.0, 8080).await.unwrap();
    stream.write_all(b"hello").await.unwrap();
    stream.shutdown().await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "HELLO");
    server.join().unwrap();
    assert!(node.seam().port_forward(&pod.0, 8081).await.is_err());
    node.finish().await;
}

#[tokio::test]
async fn as_root_port_forward_and_stdin_bypass_shim_and_end_with_it() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let id = node.run(&pod, shell_container("c", "sleep 1000")).await;
    let netns = node.dir.path().join("run/netns").join(&pod.0.0);
    let listener =
        in_netns(&netns, || std::net::TcpListener::bind("127.0.0.1:8080").unwrap()).join().unwrap();
    let mut stream = node.seam().port_forward(&pod.0, 8080).await.unwrap();
    let (mut server, _) = listener.accept().unwrap();
    let request = ExecRequest { stdin: true, ..command(&["dd", "of=/dev/null"]) };
    let mut session = node.seam().exec(&id, request).await.unwrap();

    let shim = ShimClient::new(&node.dir.path().join("sandboxes").join(&pod.0.0));
    let shim = Pid::from_raw(shim.report().await.unwrap().pid).unwrap();
    kill_process(shim, Signal::STOP).unwrap();
    std::io::Write::write_all(&mut server, b"x").unwrap();
    let transfer = async {
        session.stdin.take().unwrap().write_all(&vec![0; 4 << 20]).await.unwrap();
        stream.read_u8().await.unwrap()
    };
    let received = tokio::time::timeout(Duration::from_secs(60), transfer).await;
    kill_process(shim, Signal::CONT).unwrap();
    assert_eq!(received, Ok(b'x'));
    assert_eq!(finish(session).await.1, 0);

    // The server is not a process of the pod, and keeps its end open.
    node.runtime.stop_sandbox(&pod.0).await.unwrap();
    let end = tokio::time::timeout(Duration::from_secs(60), stream.read(&mut [0])).await;
    assert_eq!(end.unwrap().unwrap(), 0);
    assert!(stream.write_all(b"x").await.is_err());
    node.finish().await;
}

#[tokio::test]
async fn as_root_shim_relays_stdin_frames() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let pod = node.sandbox("web").await;
    let id = node.run(&pod, shell_container("c", "sleep 1000")).await;
    let shim = ShimClient::new(&node.dir.path().join("sandboxes").join(&pod.0.0));

    let cat = StartExec::new(&id.0, vec!["cat".to_owned()], false, Streams::new(true, true, false));
    let mut stream = shim.stream(&Request::Exec(cat)).await.unwrap();
    stream.writer().send(&Frame::Stdin(b"x".to_vec())).await.unwrap();
    stream.writer().send(&Frame::StdinEof).await.unwrap();
    assert_eq!(stream.next().await, Some(Frame::Stdout(b"x".to_vec())));
    node.finish().await;
}
