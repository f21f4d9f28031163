//! A test cluster of `kube-store` processes, each with its own data directory and network namespace.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use kube_store::{EtcdStore, StoreExt};
use rustix::process::Signal;
use test_support::Deadline;

use crate::process::ChildGuard;

/// The initial number of cluster members.
pub(super) const CLUSTER_SIZE: usize = 3;

/// The interval between polls for an expected cluster state.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The timeout for a request to a member.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

struct MemberHost {
    name: String,
    address: String,
    initial_cluster_state: &'static str,
    /// A sleeping process that keeps the member's network namespace alive.
    netns_holder: ChildGuard,
    process: Option<ChildGuard>,
    /// A command prefix that wraps the `kube-store` binary, such as `unshare`.
    command_prefix: Vec<String>,
    /// Extra environment variables for the member's process.
    env: Vec<(String, String)>,
}

pub(super) struct StoreCluster {
    dir: tempfile::TempDir,
    hosts: Vec<MemberHost>,
}

pub(super) fn run(command: &str) {
    let mut words = command.split_whitespace();
    let status = Command::new(words.next().unwrap()).args(words).status().unwrap();
    assert!(status.success(), "{command}: {status}");
}

impl StoreCluster {
    /// Starts all members and waits until they are in sync.
    pub(super) async fn start() -> Self {
        run("ip link set lo up");
        run("ip link add hub type bridge");
        run("ip addr add 10.99.0.254/24 dev hub");
        run("ip link set hub up");
        let hosts = (0..CLUSTER_SIZE).map(MemberHost::new).collect();
        let mut cluster = Self { dir: tempfile::tempdir().unwrap(), hosts };
        (0..CLUSTER_SIZE).for_each(|member| cluster.spawn(member));
        cluster.wait_in_sync().await;
        cluster
    }

    pub(super) fn endpoints(&self) -> Vec<String> {
        self.hosts.iter().map(MemberHost::client_url).collect()
    }

    pub(super) fn data_dir(&self, member: usize) -> PathBuf {
        self.dir.path().join(&self.hosts[member].name)
    }

    /// Starts a member's process on its existing data directory.
    pub(super) fn spawn(&mut self, member: usize) {
        let initial_cluster: Vec<String> =
            self.hosts.iter().map(|m| format!("{}={}", m.name, m.peer_url())).collect();
        let data = self.data_dir(member);
        let host = &mut self.hosts[member];
        let child = Command::new("nsenter")
            .args([&format!("--net=/proc/{}/ns/net", host.netns_holder.0.id()), "--"])
            .args(&host.command_prefix)
            .arg(env!("CARGO_BIN_EXE_kube-store"))
            .args(["--name", &host.name, "--data-dir", data.to_str().unwrap()])
            .args(["--listen-client-urls", &host.client_url()])
            .args(["--listen-peer-urls", &host.peer_url()])
            .args(["--initial-advertise-peer-urls", &host.peer_url()])
            .args([
                "--initial-cluster",
                &initial_cluster.join(","),
                "--initial-cluster-state",
                host.initial_cluster_state,
            ])
            // The minimum bcrypt cost, since test passwords need no protection.
            .args(["--bcrypt-cost", "4"])
            .env("RUST_LOG", "error")
            .envs(host.env.iter().cloned())
            .stdin(Stdio::null())
            .spawn()
            .unwrap();
        host.process = Some(ChildGuard(child));
    }

    fn process(&self, member: usize) -> &ChildGuard {
        self.hosts[member].process.as_ref().unwrap()
    }

    /// Kills a member with SIGKILL to simulate a crash.
    pub(super) async fn kill(&mut self, member: usize) {
        self.hosts[member].process = None;
    }

    /// Sends SIGTERM to a member and waits for a clean exit.
    pub(super) async fn stop(&mut self, member: usize) {
        self.process(member).signal(Signal::TERM);
        let status = self.wait_for_exit(member).await;
        assert!(status.success(), "a member that was asked to stop ended with {status}");
    }

    pub(super) fn pause(&self, member: usize) {
        self.process(member).signal(Signal::STOP);
    }

    pub(super) fn resume(&self, member: usize) {
        self.process(member).signal(Signal::CONT);
    }

    /// Partitions a member by detaching its veth from the bridge, which drops its traffic in both directions.
    pub(super) fn partition(&self, member: usize) {
        run(&format!("ip link set cable{member} nomaster"));
    }

    pub(super) fn reconnect(&self, member: usize) {
        run(&format!("ip link set cable{member} master hub"));
    }

    /// Returns the test's temporary directory.
    pub(super) fn temp_dir(&self) -> &Path {
        self.dir.path()
    }

    /// Runs a command in a member's network namespace.
    pub(super) fn run_in_netns(&self, member: usize, command: &str) {
        let holder = self.hosts[member].netns_holder.0.id();
        run(&format!("nsenter --net=/proc/{holder}/ns/net -- {command}"));
    }

    /// Sets the command prefix and environment variables for a member's next start.
    pub(super) fn set_launch_options(
        &mut self,
        member: usize,
        command_prefix: &[&str],
        env: &[(&str, &str)],
    ) {
        let host = &mut self.hosts[member];
        host.command_prefix = command_prefix.iter().map(|word| (*word).to_owned()).collect();
        host.env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    }

    pub(super) fn address(&self, member: usize) -> &str {
        &self.hosts[member].address
    }

    /// Returns whether a member's process has exited.
    pub(super) fn has_exited(&mut self, member: usize) -> bool {
        let process = self.hosts[member].process.as_mut();
        process.is_none_or(|process| process.0.try_wait().unwrap().is_some())
    }

    /// Returns the index of the leader if `is_leader` is set, and of a follower otherwise.
    pub(super) async fn find_member(&self, is_leader: bool) -> usize {
        let deadline = Deadline::start();
        loop {
            for member in 0..CLUSTER_SIZE {
                // The output columns are endpoint, ID, version, DB size, is-leader, and so on.
                let status = self.etcdctl(member, &["endpoint", "status"]).await;
                let leads = status.split(", ").nth(4).map(|leads| leads == "true");
                if leads == Some(is_leader) {
                    return member;
                }
            }
            deadline.sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns a member's current Raft term.
    pub(super) async fn term(&self, member: usize) -> String {
        // The Raft term column follows the is-leader and is-learner columns.
        let status = self.etcdctl(member, &["endpoint", "status"]).await;
        status.split(", ").nth(6).unwrap().to_owned()
    }

    /// Transfers leadership to `member`, retrying until it is the leader.
    pub(super) async fn transfer_leadership(&self, member: usize) {
        let id = self.member_id(member).await;
        let deadline = Deadline::start();
        loop {
            deadline.check();
            let leader = self.find_member(true).await;
            if leader == member {
                return;
            }
            self.etcdctl(leader, &["move-leader", &id]).await;
        }
    }

    /// Waits until every member serves requests and has applied all earlier writes.
    pub(super) async fn wait_in_sync(&self) {
        self.wait_for_endpoints(&self.endpoints()).await;
    }

    /// Waits until each of the given endpoints accepts a write.
    pub(super) async fn wait_for_endpoints(&self, endpoints: &[String]) {
        for endpoint in endpoints {
            let deadline = Deadline::start();
            while tokio::time::timeout(REQUEST_TIMEOUT, probe_write(endpoint)).await.ok().flatten().is_none()
            {
                deadline.sleep(POLL_INTERVAL).await;
            }
        }
    }

    /// Runs etcdctl against one member and returns the output.
    pub(super) async fn etcdctl(&self, member: usize, args: &[&str]) -> String {
        let endpoint = self.hosts[member].client_url();
        etcdctl(&[&["--endpoints", endpoint.as_str()], args].concat()).await
    }

    /// Retries etcdctl until its output contains `expected`, because a leader election may be in progress.
    pub(super) async fn retry_etcdctl(&self, member: usize, args: &[&str], expected: &str) {
        let deadline = Deadline::start();
        loop {
            let output = self.etcdctl(member, args).await;
            if output.contains(expected) {
                return;
            }
            deadline.sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the ID of the member with the given URL, from the member list of `member`.
    pub(super) async fn member_id_by_url(&self, member: usize, url: &str) -> String {
        let listed = self.etcdctl(member, &["member", "list"]).await;
        let line = listed.lines().find(|line| line.contains(url)).unwrap();
        line.split(", ").next().unwrap().to_owned()
    }

    /// Returns the ID that a member reports for itself.
    pub(super) async fn member_id(&self, member: usize) -> String {
        let status = self.etcdctl(member, &["endpoint", "status"]).await;
        status.split(", ").nth(1).unwrap().to_owned()
    }

    pub(super) fn peer_url(&self, member: usize) -> String {
        self.hosts[member].peer_url()
    }

    /// Creates a network namespace for an additional member that has not joined the cluster yet, and returns
    /// its index.
    pub(super) fn add_host(&mut self) -> usize {
        let member = self.hosts.len();
        self.hosts.push(MemberHost { initial_cluster_state: "existing", ..MemberHost::new(member) });
        member
    }

    /// Waits until a member's process exits, without signalling it.
    pub(super) async fn wait_for_exit(&mut self, member: usize) -> ExitStatus {
        let mut process = self.hosts[member].process.take().unwrap();
        tokio::task::spawn_blocking(move || process.0.wait().unwrap()).await.unwrap()
    }

    /// Replaces a dead member with a new member that has the same peer URL and an empty data directory.
    pub(super) async fn replace(&mut self, member: usize) {
        let other = (member + 1) % CLUSTER_SIZE;
        let url = self.hosts[member].peer_url();
        let id = self.member_id_by_url(other, &url).await;
        std::fs::remove_dir_all(self.data_dir(member)).unwrap();
        self.retry_etcdctl(other, &["member", "remove", &id], "removed from cluster").await;
        let name = format!("new{member}");
        self.retry_etcdctl(other, &["member", "add", &name, "--peer-urls", &url], "added to cluster").await;
        self.hosts[member].name = name;
        self.hosts[member].initial_cluster_state = "existing";
        self.spawn(member);
    }
}

/// Runs etcdctl and returns its combined stdout and stderr.
pub(super) async fn etcdctl(args: &[&str]) -> String {
    let mut command = tokio::process::Command::new("etcdctl");
    command.env("ETCDCTL_API", "3").args(["--dial-timeout", "2s"]).args(args).kill_on_drop(true);
    let output = command.output().await.unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// Returns `Some` if a member accepts a write, which implies that it has applied all earlier writes.
async fn probe_write(endpoint: &str) -> Option<()> {
    let store = EtcdStore::connect(endpoint).await.ok()?;
    store.put("/in-step", "x").await.ok().map(drop)
}

impl MemberHost {
    fn new(member: usize) -> Self {
        let holder = Command::new("unshare").args(["--net", "sleep", "infinity"]).spawn().unwrap();
        let holder = ChildGuard(holder);
        let pid = holder.0.id();
        let address = format!("10.99.0.{}", member + 1);
        let deadline = Deadline::start();
        while !has_own_netns(pid) {
            deadline.check();
            std::thread::yield_now();
        }
        run(&format!("ip link add cable{member} type veth peer name eth0 netns {pid}"));
        run(&format!("ip link set cable{member} master hub up"));
        let run_in_netns = |command: &str| run(&format!("nsenter --net=/proc/{pid}/ns/net -- {command}"));
        run_in_netns("ip link set lo up");
        run_in_netns(&format!("ip addr add {address}/24 dev eth0"));
        run_in_netns("ip link set eth0 up");
        let command_prefix = Vec::new();
        let env = Vec::new();
        Self {
            name: format!("m{member}"),
            address,
            initial_cluster_state: "new",
            netns_holder: holder,
            process: None,
            command_prefix,
            env,
        }
    }

    fn client_url(&self) -> String {
        format!("http://{}:2379", self.address)
    }

    fn peer_url(&self) -> String {
        format!("http://{}:2380", self.address)
    }
}

/// Returns whether process `pid` is in a different network namespace than this process.
fn has_own_netns(pid: u32) -> bool {
    let namespace = |pid: &str| std::fs::read_link(format!("/proc/{pid}/ns/net")).ok();
    let theirs = namespace(&pid.to_string());
    theirs.is_some() && theirs != namespace("self")
}
