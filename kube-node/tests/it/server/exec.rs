use cri_client::internal::spdy::Headers;
use kube_node::runtime::fake::{Command, Script};
use kube_node::seam::ExecOutput;
use serde_json::json;

use super::node::{KubeletFixture, with_timeout};
use super::port_forward::{read_to_string, upgrade_to_spdy};

const V4: &str = "v4.channel.k8s.io";
const V5: &str = "v5.channel.k8s.io";

/// Returns a container script in which the command `fails -x` writes to stdout and stderr and exits with code 5.
fn script() -> Script {
    let output = ExecOutput { stdout: b"out\n".to_vec(), stderr: b"err\n".to_vec(), exit_code: 5 };
    let command = ["fails", "-x"].map(str::to_owned).to_vec();
    Script { commands: [(command, Command { output, ..Command::default() })].into(), ..Script::default() }
}

#[tokio::test]
async fn exec_sends_stdout_stderr_and_status_on_separate_channels() {
    let node = KubeletFixture::start(script()).await;
    for protocol in [V4, V5] {
        let path = "/exec/default/web/app?command=fails&command=-x&output=1&error=1";
        let (outputs, status) = node.open_websocket(path, protocol).await.unwrap().read_to_end().await;
        assert_eq!(outputs, ["out\n", "err\n"], "{protocol}");
        assert_eq!((&status["status"], &status["reason"]), (&json!("Failure"), &json!("NonZeroExitCode")));
        assert_eq!(status["details"]["causes"], json!([{"reason": "ExitCode", "message": "5"}]));
    }
    let only_errors = "/exec/default/web/app?command=fails&command=-x&error=1";
    assert_eq!(node.open_websocket(only_errors, V5).await.unwrap().read_to_end().await.0, ["", "err\n"]);
}

#[tokio::test]
async fn exec_v5_forwards_stdin_and_close_signal() {
    let node = KubeletFixture::start(script()).await;
    let path = "/exec/default/web/app?command=cat&input=1&output=1";
    let mut session = node.open_websocket(path, "v5.channel.k8s.io, v4.channel.k8s.io").await.unwrap();
    assert_eq!(session.protocol, V5, "the client's first choice");
    session.send(0, b"one ").await;
    assert_eq!(session.next().await, (1, "one ".into()));
    session.send(9, b"ignored").await;
    session.send(0, b"two").await;
    session.send(255, &[0]).await;
    let (outputs, status) = session.read_to_end().await;
    assert_eq!((outputs, &status["status"]), (["two".into(), String::new()], &json!("Success")));
}

#[tokio::test]
async fn exec_accepts_stdin_of_several_megabytes_in_one_message() {
    let node = KubeletFixture::start(script()).await;
    let path = "/exec/default/web/app?command=cat&input=1&output=1";
    let mut session = node.open_websocket(path, V5).await.unwrap();
    session.send(0, &vec![b'x'; 3 << 20]).await;
    session.send(255, &[0]).await;
    let ([stdout, _], status) = session.read_to_end().await;
    assert_eq!((stdout.len(), &status["status"]), (3 << 20, &json!("Success")));
}

#[tokio::test]
async fn exec_v4_ignores_stdin_close_signal() {
    let node = KubeletFixture::start(script()).await;
    let path = "/exec/default/web/app?command=cat&stdin=true&stdout=true";
    let mut session = node.open_websocket(path, V4).await.unwrap();
    assert_eq!(session.protocol, V4);
    session.send(255, &[0]).await;
    session.send(0, b"still read").await;
    assert_eq!(session.next().await, (1, "still read".into()));
}

#[tokio::test]
async fn exec_tty_has_single_output_and_supports_resize() {
    let node = KubeletFixture::start(script()).await;
    let path = "/exec/default/web/app?command=fails&command=-x&tty=1&input=1&output=1&error=1";
    let mut session = node.open_websocket(path, V5).await.unwrap();
    assert_eq!(session.next().await, (1, "out\n".into()));
    session.send(4, br#"{"Width":80,"Height":24}"#).await;
    assert_eq!(session.next().await, (1, "24 80\n".into()));
    session.send(255, &[0]).await;
    let (outputs, status) = session.read_to_end().await;
    assert_eq!(outputs, ["", ""], "no separate errors");
    assert_eq!(status["details"]["causes"][0]["message"], "5");
}

#[tokio::test]
async fn attach_ends_with_success_when_container_exits() {
    let node = KubeletFixture::start(script()).await;
    let mut session = node.open_websocket("/attach/default/web/app?input=1&output=1", V5).await.unwrap();
    session.send(0, b"hello").await;
    assert_eq!(session.next().await, (1, "hello".into()));
    node.runtime.exit(&node.app, 7);
    // With any status other than success, `kubectl run --rm -i` assumes that attaching failed and prints the
    // log a second time.
    assert_eq!(session.read_to_end().await.1["status"], "Success");
}

#[tokio::test]
async fn exec_over_spdy_uses_one_stream_per_channel() {
    let node = KubeletFixture::start(script()).await;
    let session =
        upgrade_to_spdy(&node, "/exec/default/web/app?command=fails&command=-x&tty=1&input=1&output=1", V4)
            .await;
    let open = async |kind| session.open(Headers::from([("streamType", kind)])).await.unwrap().split();
    let status = open("error").await.0;
    let stdin = open("stdin").await.1;
    let mut stdout = open("stdout").await.0;
    let resize = open("resize").await.1;
    assert_eq!(with_timeout(stdout.next()).await.unwrap().unwrap(), "out\n");
    resize.write("{\"Width\":80,\"Height\":24}\n").await.unwrap();
    assert_eq!(with_timeout(stdout.next()).await.unwrap().unwrap(), "24 80\n");
    stdin.write("typed").await.unwrap();
    stdin.finish().await.unwrap();
    assert_eq!(read_to_string(stdout).await, "typed");
    assert!(read_to_string(status).await.contains("exit status 5"));
}
