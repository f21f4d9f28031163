//! Tests of `etcdctl lock` and `etcdctl elect`, which build on keys, leases and watches.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;

use super::EtcdctlFixture;

/// Starts etcdctl, and returns the process and its first line of output.
async fn first_line(server: &EtcdctlFixture, args: &[&str]) -> (Child, String) {
    let mut child = server.command(args).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let line = lines.next_line().await.unwrap().expect("etcdctl says something");
    (child, line)
}

#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_lock_is_mutually_exclusive() {
    let Some(server) = EtcdctlFixture::start().await else { return };
    let (mut holder, key) = first_line(&server, &["lock", "mine"]).await;
    assert!(key.starts_with("mine/"), "{key}");
    let waiting = ["lock", "mine", "--", "sh", "-c", "echo got it"];
    let mut waiter = server.command(&waiting).stdout(Stdio::piped()).spawn().unwrap();
    assert!(waiter.try_wait().unwrap().is_none());
    interrupt(&mut holder).await;
    let output = waiter.wait_with_output().await.unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "got it\n");
    server.stop().await;
}

/// Sends SIGINT to etcdctl, which then releases its lock or leadership.
async fn interrupt(child: &mut Child) {
    let pid = child.id().unwrap().to_string();
    assert!(tokio::process::Command::new("kill").args(["-INT", &pid]).status().await.unwrap().success());
    child.wait().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn etcdctl_elect_hands_over_leadership_and_notifies_listener() {
    let Some(server) = EtcdctlFixture::start().await else { return };
    let (mut leader, key) = first_line(&server, &["elect", "office", "me"]).await;
    assert!(key.starts_with("office/"), "{key}");
    let mut listener =
        server.command(&["elect", "--listen", "office"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(listener.stdout.take().unwrap()).lines();
    for expected in [&key, "me"] {
        assert_eq!(lines.next_line().await.unwrap().as_deref(), Some(expected));
    }
    let mut next = server.command(&["elect", "office", "you"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut elected = BufReader::new(next.stdout.take().unwrap()).lines();
    interrupt(&mut leader).await;
    let key = elected.next_line().await.unwrap().unwrap();
    for expected in [&key, "you"] {
        assert_eq!(lines.next_line().await.unwrap().as_deref(), Some(expected));
    }
    interrupt(&mut next).await;
    listener.kill().await.unwrap();
    server.stop().await;
}
