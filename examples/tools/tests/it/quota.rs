//! Follows etcd's documented recovery procedure for an exceeded space quota, command by command.

use std::io::Write;
use std::process::{Command, Stdio};

use test_support::require_programs;

use crate::process::{ChildGuard, free_address, wait_for_response};

const QUOTA: usize = 4 << 20;

/// A `kube-store` process with a small space quota, and an etcdctl wrapper for it.
struct QuotaFixture {
    address: String,
    _server: ChildGuard,
}

impl QuotaFixture {
    fn start(dir: &std::path::Path) -> Self {
        let address = free_address();
        let peers = format!("http://{}", free_address());
        let server = Command::new(env!("CARGO_BIN_EXE_kube-store"))
            .arg(format!("--data-dir={}", dir.join("data").display()))
            .args([
                format!("--listen-client-urls=http://{address}"),
                format!("--quota-backend-bytes={QUOTA}"),
            ])
            .args([format!("--listen-peer-urls={peers}"), format!("--initial-advertise-peer-urls={peers}")])
            .arg(format!("--initial-cluster=default={peers}"))
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        Self { address, _server: ChildGuard(server.unwrap()) }
    }

    /// Runs etcdctl with `input` on stdin, and returns whether it succeeded and its combined output.
    fn etcdctl(&self, args: &[&str], input: &[u8]) -> (bool, String) {
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3").args(["--endpoints", &self.address]).args(args);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // Not every etcdctl command reads stdin.
        let _ = child.stdin.take().unwrap().write_all(input);
        let output = child.wait_with_output().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    }

    fn run_ok(&self, args: &[&str]) -> String {
        let (success, text) = self.etcdctl(args, b"");
        assert!(success, "{args:?}: {text}");
        text
    }

    /// Returns the revision, the database size and the size in use.
    fn status(&self) -> (u64, u64, u64) {
        let status: serde_json::Value =
            serde_json::from_str(&self.run_ok(&["endpoint", "status", "--write-out=json"])).unwrap();
        let status = &status[0]["Status"];
        let number = |value: &serde_json::Value| value.as_u64().unwrap();
        (number(&status["header"]["revision"]), number(&status["dbSize"]), number(&status["dbSizeInUse"]))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn quota_alarm_clears_after_compact_defrag_and_disarm() {
    if !require_programs(&["etcdctl"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let server = QuotaFixture::start(dir.path());
    wait_for_response(&server.address, "/health", "\"true\"").await;
    let value = vec![b'x'; QUOTA / 8];
    let mut puts = 0;
    let error_output = loop {
        let (success, text) = server.etcdctl(&["put", "key"], &value);
        if !success {
            break text;
        }
        puts += 1;
    };
    assert!(error_output.contains("mvcc: database space exceeded"), "{error_output}");
    assert!((4..8).contains(&puts), "{puts}");
    assert!(server.run_ok(&["--write-out=table", "endpoint", "status"]).contains("NOSPACE"));
    assert!(server.run_ok(&["alarm", "list"]).contains("alarm:NOSPACE"));
    let (revision, size, in_use) = server.status();
    assert!(in_use <= QUOTA as u64 && in_use <= size, "{in_use} of {size}");

    assert!(server.run_ok(&["compact", &revision.to_string()]).contains("compacted revision"));
    let (success, text) = server.etcdctl(&["put", "newkey", "123"], b"");
    assert!(
        !success && text.contains("database space exceeded"),
        "the alarm stands until it is disarmed: {text}"
    );
    assert!(server.run_ok(&["defrag"]).contains("Finished defragmenting etcd member"));
    assert!(server.run_ok(&["alarm", "disarm"]).contains("alarm:NOSPACE"));
    assert_eq!(server.run_ok(&["put", "newkey", "123"]), "OK\n");
    assert_eq!(server.run_ok(&["alarm", "list"]), "");
    let (_, _, in_use) = server.status();
    assert!(in_use < QUOTA as u64 / 4, "{in_use}: one value is left");
}
