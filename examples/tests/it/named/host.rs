//! A host for named clusters, with its own network, mounts and user.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use rustix::thread::move_into_link_name_space;
use tempfile::TempDir;

use super::Cluster;

/// An address of the host that is not loopback. It is also the host's name server.
pub(crate) const HOST_IP: &str = "192.0.2.1";

/// Runs in the new namespaces, and keeps them until its stdin is closed.
const SET_UP: &str = r#"
    binary=$1 uid=$2 ip=$3
    replace() { echo "$2" >"${1##*/}"; mount --bind "${1##*/}" "$1"; }

    ip link set lo up
    ip address add "$ip" dev lo
    replace /etc/resolv.conf "nameserver $ip"
    replace /etc/passwd "$(cat /etc/passwd; echo "ann:x:$uid:$uid::$PWD/home:/bin/sh")"
    replace /etc/subuid ann:1000000:65536
    replace /etc/subgid ann:1000000:65536

    ln "$binary" cluster || cp "$binary" cluster
    chmod 755 .
    install -d -o "$uid" -g "$uid" home
    echo ready
    cat
"#;

#[derive(Clone, Copy)]
pub(crate) enum User {
    Root = 0,
    Ordinary = 59_999,
}

/// Dropping the host deletes its clusters. After a panic it first prints the ends of their logs.
pub(crate) struct Host {
    dir: TempDir,
    uid: String,
    namespaces: Child,
}

impl Host {
    /// Creates the host, and moves the calling thread into its network. Returns `None` if the test must be skipped.
    pub(crate) fn new(user: User) -> Option<Self> {
        let programs = ["ip", "kubectl", "newuidmap", "nft", "nsenter", "setpriv", "unshare"];
        if !test_support::require_root() || !test_support::require_programs(&programs) {
            return None;
        }

        let dir = tempfile::tempdir().unwrap();
        let uid = (user as u32).to_string();
        let binary = std::env::var("CLUSTER_BINARY").unwrap_or(env!("CARGO_BIN_EXE_cluster").into());
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "sh", "-ec", SET_UP, "-", &binary, &uid, HOST_IP]);

        let namespaces =
            command.current_dir(&dir).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut host = Self { dir, uid, namespaces };
        BufReader::new(host.namespaces.stdout.take().unwrap()).lines().next().unwrap().unwrap();

        let network = File::open(format!("/proc/{}/ns/net", host.namespaces.id())).unwrap();
        move_into_link_name_space(network.as_fd(), None).unwrap();
        Some(host)
    }

    /// Runs `cluster create NAME FLAGS`.
    pub(crate) fn create(&self, name: &'static str, flags: &str) -> Cluster<'_> {
        self.run(&format!("cluster create {name} {flags}")).unwrap();
        Cluster { host: self, name }
    }

    /// Runs a shell command as the user, in the home directory.
    pub(crate) fn run(&self, script: &str) -> Result<String, String> {
        self.run_as(&self.uid, script)
    }

    /// Like [`run`](Self::run), with the same environment and another user's ID.
    pub(crate) fn run_as(&self, uid: &str, script: &str) -> Result<String, String> {
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", self.namespaces.id())).args(["--net", "--mount"]);
        command.args(["setpriv", "--reuid", uid, "--regid", uid, "--clear-groups"]);

        command.env_clear().env("HOME", self.home()).env("KUBE_CLUSTERS_DIR", self.clusters_dir());
        command.env("PATH", format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", self.dir.path().display()));
        output(command.args(["sh", "-ec", &format!("cd; {script}")]))
    }

    pub(crate) fn home(&self) -> PathBuf {
        self.dir.path().join("home")
    }

    pub(crate) fn clusters_dir(&self) -> PathBuf {
        self.home().join("kube-clusters")
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        for cluster in fs::read_dir(self.clusters_dir()).into_iter().flatten().flatten() {
            if std::thread::panicking() {
                print_logs(&cluster.path());
            }
            let _ = self.run(&format!("cluster delete {}", cluster.file_name().display()));
        }

        let _ = self.namespaces.wait();
    }
}

/// Returns the trimmed stdout of a command, or all its output if it fails.
pub(super) fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    let [stdout, stderr] =
        [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).trim().to_owned());
    if output.status.success() { Ok(stdout) } else { Err(format!("{stdout}\n{stderr}")) }
}

fn print_logs(dir: &Path) {
    let _ = Command::new("sh").args(["-c", "tail -n 20 *.log >&2"]).current_dir(dir).status();
}
