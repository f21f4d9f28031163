//! Tests each persistent storage engine of the binary through etcdctl: crash recovery, and snapshot exchange
//! with upstream etcd in both directions.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use test_support::require_programs;

use crate::process::{ChildGuard, free_address};

const BINARY: &str = env!("CARGO_BIN_EXE_kube-store");

fn etcdctl(args: &[&str]) -> Command {
    let mut command = Command::new("etcdctl");
    command.env("ETCDCTL_API", "3").args(args).stdin(Stdio::null());
    command
}

fn expect_success(output: Output, context: &dyn std::fmt::Debug) -> String {
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{context:?}: {text}");
    text
}

/// A running `kube-store` or upstream etcd process.
struct ServerProcess {
    address: String,
    process: ChildGuard,
}

impl ServerProcess {
    /// Starts a server process and waits until it serves reads.
    fn start(program: &str, dir: &Path, extra_args: &[&str]) -> Self {
        let address = free_address();
        let child = Command::new(program)
            .args(["--data-dir", dir.to_str().unwrap()])
            .arg(format!("--listen-client-urls=http://{address}"))
            .arg(format!("--advertise-client-urls=http://{address}"))
            .args(extra_args)
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn();
        let mut server = Self { address, process: ChildGuard(child.unwrap()) };
        // No sleep is needed, because each etcdctl run is slow enough to pace this loop.
        while !server.command(&["get", "any"]).output().unwrap().status.success() {
            let ended = server.process.0.try_wait().unwrap();
            assert!(ended.is_none(), "{program} has ended: {ended:?}");
        }
        server
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = etcdctl(args);
        command.args(["--endpoints", &self.address]);
        command
    }

    fn run_ok(&self, args: &[&str]) -> String {
        expect_success(self.command(args).output().unwrap(), &args)
    }

    /// Runs an `etcdctl watch` command and returns its first `LINES` output lines.
    fn watch_lines<const LINES: usize>(&self, args: &[&str]) -> [String; LINES] {
        let child = self.command(args).stdout(Stdio::piped()).spawn().unwrap();
        let mut process = ChildGuard(child);
        let mut lines = BufReader::new(process.0.stdout.take().unwrap()).lines();
        std::array::from_fn(|_| lines.next().unwrap().unwrap())
    }

    fn save_snapshot(&self, file: &str) {
        self.run_ok(&["snapshot", "save", file]);
    }
}

/// Writes to a server, kills and restarts it, and asserts that keys, history and leases survived.
fn check_crash_recovery(dir: &Path, engine: &str) -> ServerProcess {
    let server = ServerProcess::start(BINARY, dir, &[engine]);
    for n in 0..50 {
        server.run_ok(&["put", &format!("k{n:02}"), "first"]);
    }
    assert_eq!(server.run_ok(&["put", "k07", "second", "--prev-kv"]), "OK\nk07\nfirst\n");
    assert_eq!(server.run_ok(&["del", "k08"]), "1\n");
    let lease = server.run_ok(&["lease", "grant", "600"]).split(' ').nth(1).unwrap().to_owned();
    server.run_ok(&["put", "leased", "1", "--lease", &lease]);
    let message = server.watch_lines::<6>(&["watch", "k07", "--rev=2"]);
    assert_eq!(message, ["PUT", "k07", "first", "PUT", "k07", "second"]);
    // Kills the process, so that it cannot flush any unsynced data.
    drop(server);
    let server = ServerProcess::start(BINARY, dir, &[engine]);
    assert_eq!(server.run_ok(&["get", "k07"]), "k07\nsecond\n");
    assert_eq!(
        server.run_ok(&["get", "k", "--prefix", "--keys-only"]).lines().filter(|l| !l.is_empty()).count(),
        49
    );
    assert!(server.run_ok(&["lease", "timetolive", &lease, "--keys"]).contains("attached keys([leased])"));
    assert_eq!(server.run_ok(&["get", "k07", "--rev=30", "--print-value-only"]), "first\n");
    server
}

/// Restores a snapshot and starts upstream etcd on it.
fn start_etcd_from_snapshot(dir: &Path, file: &str) -> ServerProcess {
    let url = format!("http://{}", free_address());
    let cluster = format!("default={url}");
    let cluster_flags = ["--initial-cluster", &cluster, "--initial-advertise-peer-urls", &url];
    let restore = ["snapshot", "restore", file, "--data-dir", dir.to_str().unwrap()];
    expect_success(etcdctl(&[&restore[..], &cluster_flags].concat()).output().unwrap(), &restore);
    ServerProcess::start("etcd", dir, &[&cluster_flags[..], &["--listen-peer-urls", &url]].concat())
}

fn check_engine(engine: &str) {
    if !require_programs(&["etcd", "etcdctl"]) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let flag = format!("--engine={engine}");
    let server = check_crash_recovery(&path("ours"), &flag);
    let ours = path("ours.db");
    let theirs = path("theirs.db");
    let ours = ours.to_str().unwrap();
    let theirs = theirs.to_str().unwrap();
    server.save_snapshot(ours);
    let etcd = start_etcd_from_snapshot(&path("stock"), ours);
    assert_eq!(etcd.run_ok(&["get", "k07"]), "k07\nsecond\n");
    assert_eq!(etcd.run_ok(&["get", "k07", "--rev=30", "--print-value-only"]), "first\n");
    etcd.run_ok(&["put", "theirs", "1"]);
    etcd.save_snapshot(theirs);
    let restored_dir = path("back");
    let restore = ["snapshot", "restore", theirs, "--data-dir", restored_dir.to_str().unwrap(), &flag];
    expect_success(Command::new(BINARY).args(restore).output().unwrap(), &restore);
    let server = ServerProcess::start(BINARY, &restored_dir, &[&flag]);
    assert_eq!(server.run_ok(&["get", "theirs"]), "theirs\n1\n");
    assert_eq!(dump_keys(&server), dump_keys(&etcd));
}

/// Returns all keys with their values and revisions, without the header fields that identify the server.
fn dump_keys(server: &ServerProcess) -> Vec<String> {
    let output = server.run_ok(&["get", "", "--prefix", "-w", "fields"]);
    let is_header =
        |line: &str| ["ClusterID", "MemberID", "RaftTerm"].iter().any(|field| line.contains(field));
    output.lines().filter(|line| !is_header(line)).map(str::to_owned).collect()
}

#[test]
fn embedded_engine_survives_crash_and_exchanges_etcd_snapshots() {
    check_engine("embedded");
}

#[cfg(feature = "rocksdb")]
#[test]
fn rocksdb_engine_survives_crash_and_exchanges_etcd_snapshots() {
    check_engine("rocksdb");
}

/// `kube-store` cannot read etcd's data files in place, and starting empty next to them would look like total
/// data loss.
#[test]
fn etcd_data_directory_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(dir.path().join("member/wal")).unwrap();
    let output = Command::new(BINARY)
        .args(["--data-dir", dir.path().to_str().unwrap(), "--listen-client-urls=http://127.0.0.1:0"])
        .arg("--advertise-client-urls=http://127.0.0.1:1")
        .output()
        .unwrap();
    let message = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(!output.status.success() && message.contains("is an etcd data directory"), "{message}");
}
