//! Tests the `kube-store` binary's command line: errors for invalid flags, and the effect of valid ones.

use std::path::Path;
use std::process::{Command, Output, Stdio};

use test_support::require_programs;

use crate::certs::TestCa;
use crate::process::{ChildGuard, free_address, wait_for_response};

const BINARY: &str = env!("CARGO_BIN_EXE_kube-store");

fn run(args: &[&str], env: &[(&str, &str)]) -> Output {
    Command::new(BINARY).args(args).envs(env.iter().copied()).stdin(Stdio::null()).output().unwrap()
}

#[test]
fn invalid_flags_exit_with_etcd_codes_and_messages() {
    for (args, env, code, expected_message) in [
        (&["--foo"][..], &[][..], 2, "flag provided but not defined: -foo"),
        (&["--snapshot-count=x"], &[], 2, "invalid value \"x\" for flag -snapshot-count: parse error"),
        (&["extra"], &[], 1, "'extra' is not a valid flag"),
        (&["--heartbeat-interval=0"], &[], 1, "--heartbeat-interval must be >0"),
        (&["--name=a"], &[("ETCD_NAME", "b")], 1, "is shadowed by corresponding command-line flag"),
        (&[], &[("ETCD_MAX_TXN_OPS", "x")], 1, "invalid value \"x\" for ETCD_MAX_TXN_OPS: parse error"),
        (
            &["--listen-client-urls=https://127.0.0.1:0"],
            &[],
            1,
            "TLS key/cert (--cert-file, --key-file) must be",
        ),
    ] {
        let output = run(args, env);
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(code), "{args:?}: {text}");
        assert!(text.contains(expected_message), "{args:?}: {text}");
        assert_eq!(text.contains("Usage:"), code == 2, "{args:?}: {text}");
    }
    let help = run(&["--help"], &[]);
    assert!(help.status.success() && String::from_utf8(help.stdout).unwrap().contains("--data-dir VALUE"));
    let version = String::from_utf8(run(&["--version"], &[]).stdout).unwrap();
    assert!(version.contains("etcd Version: 3."), "{version}");
}

/// Starts `kube-store` with kubeadm's etcd flags plus `extra_args`, logging to the file `log` in `dir`.
fn start(dir: &Path, client_address: &str, metrics_address: &str, extra_args: &[String]) -> ChildGuard {
    let file = |name: &str| dir.join(name).to_str().unwrap().to_owned();
    let peer_address = free_address();
    let child = Command::new(BINARY)
        .args([&format!("--data-dir={}", file("data")), "--name=control-plane"])
        .args([
            &format!("--listen-client-urls=https://{client_address}"),
            &format!("--advertise-client-urls=https://{client_address}"),
        ])
        .args([&format!("--cert-file={}", file("server.crt")), &format!("--key-file={}", file("server.key"))])
        .args([&format!("--trusted-ca-file={}", file("ca.crt")), "--client-cert-auth=true"])
        .args([
            &format!("--peer-cert-file={}", file("server.crt")),
            &format!("--peer-key-file={}", file("server.key")),
        ])
        .args([&format!("--peer-trusted-ca-file={}", file("ca.crt")), "--peer-client-cert-auth=true"])
        .args([
            &format!("--listen-peer-urls=https://{peer_address}"),
            &format!("--initial-advertise-peer-urls=https://{peer_address}"),
        ])
        .arg(format!("--initial-cluster=control-plane=https://{peer_address}"))
        .args([&format!("--listen-metrics-urls=http://{metrics_address}"), "--snapshot-count=10000"])
        .args([
            "--experimental-initial-corrupt-check=true",
            "--experimental-watch-progress-notify-interval=5s",
        ])
        .args([&format!("--log-outputs={}", file("log")), "--log-level=info"])
        .args(extra_args)
        .stdin(Stdio::null())
        .spawn();
    ChildGuard(child.unwrap())
}

/// etcdctl retries a rejected TLS handshake until it times out, so only puts that are expected to fail use
/// short timeouts.
const SHORT_TIMEOUTS: [&str; 2] = ["--dial-timeout=2s", "--command-timeout=5s"];
const LONG_TIMEOUTS: [&str; 2] = ["--dial-timeout=60s", "--command-timeout=60s"];

/// Returns whether an etcdctl put succeeds with the named client certificate, or without one for `None`.
fn can_put_with_cert(dir: &Path, client_address: &str, name: Option<&str>, timeouts: [&str; 2]) -> bool {
    let mut command = Command::new("etcdctl");
    command
        .env("ETCDCTL_API", "3")
        .current_dir(dir)
        .args(["--endpoints", &format!("https://{client_address}")]);
    command.args(["--cacert", "ca.crt"]).args(timeouts);
    if let Some(name) = name {
        command.args(["--cert", &format!("{name}.crt"), "--key", &format!("{name}.key")]);
    }
    command.args(["put", "a", "1"]).output().unwrap().status.success()
}

#[tokio::test(flavor = "multi_thread")]
async fn kubeadm_flags_enforce_client_certs_and_serve_probes() {
    if !require_programs(&["etcdctl"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut ca = TestCa::new(dir.path());
    for (name, host) in [("server", "localhost"), ("good", "good.example"), ("other", "other.example")] {
        ca.sign(name, host);
    }
    let revoked_serial = ca.sign("lost", "good.example");
    ca.revoke(revoked_serial);
    let client_address = free_address();
    let metrics_address = free_address();
    let extra_args = [
        format!("--client-crl-file={}", ca.file("revoked", "crl")),
        "--client-cert-allowed-hostname=good.example,server.example".to_owned(),
    ];
    let _server = start(dir.path(), &client_address, &metrics_address, &extra_args);
    for (path, expected) in [
        ("/health", "{\"health\":\"true\",\"reason\":\"\"}"),
        ("/readyz", "ok"),
        ("/livez", "ok"),
        ("/metrics", "etcd_server_has_leader 1\n"),
        ("/metrics", "etcd_server_is_leader 1\n"),
    ] {
        wait_for_response(&metrics_address, path, expected).await;
    }
    assert!(can_put_with_cert(dir.path(), &client_address, Some("good"), LONG_TIMEOUTS));
    for (name, reason) in [
        (None, "without a certificate"),
        (Some("other"), "for another host"),
        (Some("lost"), "one that was revoked"),
    ] {
        assert!(!can_put_with_cert(dir.path(), &client_address, name, SHORT_TIMEOUTS), "{reason}");
    }
    wait_for_response(&metrics_address, "/metrics", "etcd_mvcc_put_total 1\n").await;
    let log = std::fs::read_to_string(dir.path().join("log")).unwrap();
    assert!(log.contains("--experimental-initial-corrupt-check has no effect"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn der_crl_rejects_revoked_client_certificate() {
    if !require_programs(&["etcdctl"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut ca = TestCa::new(dir.path());
    for name in ["server", "good"] {
        ca.sign(name, "localhost");
    }
    let revoked_serial = ca.sign("lost", "localhost");
    ca.revoke(revoked_serial);
    let client_address = free_address();
    let metrics_address = free_address();
    let list = format!("--client-crl-file={}", ca.file("revoked", "der"));
    let _server = start(dir.path(), &client_address, &metrics_address, &[list]);
    wait_for_response(&metrics_address, "/health", "\"true\"").await;
    assert!(can_put_with_cert(dir.path(), &client_address, Some("good"), LONG_TIMEOUTS));
    assert!(!can_put_with_cert(dir.path(), &client_address, Some("lost"), SHORT_TIMEOUTS));
    assert!(
        can_put_with_cert(dir.path(), &client_address, Some("ca"), LONG_TIMEOUTS),
        "etcd takes the authority's own certificate too"
    );
}

/// Returns whether an etcdctl put succeeds with the given flags.
fn can_put_with_flags(flags: &[&str], timeouts: [&str; 2]) -> bool {
    let mut command = Command::new("etcdctl");
    command.env("ETCDCTL_API", "3").args(timeouts).args(flags);
    command.args(["put", "a", "1"]).output().unwrap().status.success()
}

#[tokio::test(flavor = "multi_thread")]
async fn auto_tls_and_unix_socket_listeners_serve_clients() {
    if !require_programs(&["etcdctl"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let client_address = free_address();
    let peer_address = free_address();
    let metrics_address = free_address();
    let file = format!("unix://{}", path("socket"));
    let started = Command::new(BINARY)
        .args(["--auto-tls", "--peer-auto-tls", &format!("--data-dir={}", path("data"))])
        .arg(format!("--listen-client-urls=https://{client_address},{file}"))
        .args([
            &format!("--listen-peer-urls=https://{peer_address}"),
            &format!("--initial-advertise-peer-urls=https://{peer_address}"),
            &format!("--initial-cluster=default=https://{peer_address}"),
            &format!("--listen-metrics-urls=http://{metrics_address}"),
            &format!("--log-outputs={}", path("log")),
        ])
        .stdin(Stdio::null())
        .spawn();
    let mut server = ChildGuard(started.unwrap());
    wait_for_response(&metrics_address, "/health", "\"true\"").await;
    let url = format!("--endpoints=https://{client_address}");
    assert!(can_put_with_flags(
        &[&url, "--insecure-skip-tls-verify", "--insecure-transport=false"],
        LONG_TIMEOUTS
    ));
    assert!(!can_put_with_flags(&[&url], SHORT_TIMEOUTS), "nobody vouches for the certificate");
    assert!(
        !can_put_with_flags(&[&format!("--endpoints=http://{client_address}")], SHORT_TIMEOUTS),
        "there is TLS"
    );
    assert!(can_put_with_flags(&[&format!("--endpoints={file}")], LONG_TIMEOUTS));
    for side in ["client", "peer"] {
        assert!(dir.path().join("data/fixtures").join(side).join("cert.pem").exists(), "{side}");
    }
    server.signal(rustix::process::Signal::TERM);
    assert!(server.0.wait().unwrap().success());
    assert!(!dir.path().join("socket").exists(), "it takes the file along");
}
