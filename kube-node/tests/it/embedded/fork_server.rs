//! Tests of how shims are started: forked from one server, or executed.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use kube_node::internal::shim::{self, Request, ShimClient, ShimConfig};
use kube_node::seam::{ContainerState, Runtime, SandboxId};
use rustix::process::{Pid, Signal, kill_process};
use test_support::Deadline;

use super::node::{NodeFixture, kill, shell_container, shim_args, skip};

fn sandbox_dir(node: &NodeFixture, id: &SandboxId) -> PathBuf {
    node.dir.path().join("sandboxes").join(&id.0)
}

async fn shim_pid(node: &NodeFixture, id: &SandboxId) -> i32 {
    ShimClient::new(&sandbox_dir(node, id)).report().await.unwrap().pid
}

fn read_proc(pid: i32, file: &str) -> String {
    fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap()
}

fn parent(pid: i32) -> i32 {
    read_proc(pid, "status").lines().find_map(|line| line.strip_prefix("PPid:")?.trim().parse().ok()).unwrap()
}

fn open_files(pid: i32) -> BTreeSet<PathBuf> {
    let entries = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
    entries.filter_map(|entry| fs::read_link(entry.path()).ok()).collect()
}

async fn wait_until(condition: impl Fn() -> bool) {
    let deadline = Deadline::start();
    while !condition() {
        deadline.check();
        tokio::time::sleep(std::time::Duration::from_millis(5)).await;
    }
}

async fn wait_until_reaped(pid: i32) {
    wait_until(|| !Path::new(&format!("/proc/{pid}")).exists()).await;
}

#[tokio::test]
async fn as_root_forked_shims_share_relocated_pages_but_no_files() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let first = node.sandbox("first").await.0;
    let second = node.sandbox("second").await.0;
    let one = shim_pid(&node, &first).await;
    let other = shim_pid(&node, &second).await;
    let server = parent(one);
    assert_eq!(parent(other), server);
    assert!(read_proc(server, "cmdline").starts_with("kube-fork\0"));
    let shared_dirty = read_proc(other, "smaps_rollup");
    let shared_dirty = shared_dirty.lines().find_map(|line| line.strip_prefix("Shared_Dirty:")).unwrap();
    assert_ne!(shared_dirty.trim(), "0 kB");
    assert_eq!(Vec::from_iter(open_files(other).intersection(&open_files(server))), [Path::new("/dev/null")]);
    let expected = format!("kube-shim\0{}/shim.json", sandbox_dir(&node, &second).display());
    assert_eq!(read_proc(other, "cmdline").trim_end_matches('\0'), expected);
    node.runtime.stop_sandbox(&first).await.unwrap();
    wait_until_reaped(one).await;
    node.finish().await;
}

#[tokio::test]
async fn as_root_killed_fork_server_is_replaced_and_pods_keep_running() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let old = node.sandbox("old").await;
    let container = node.run(&old, shell_container("c", "sleep 1000")).await;
    let server = parent(shim_pid(&node, &old.0).await);
    kill(Pid::from_raw(server).unwrap());
    wait_until_reaped(server).await;
    for pod in [&node.sandbox("new").await, &old] {
        assert_eq!(node.output(pod, shell_container("echo", "echo up")).await, ["up"]);
    }
    assert_eq!(node.status(&container).await.state, ContainerState::Running);
    node.finish().await;
}

#[tokio::test]
async fn as_root_fork_server_killed_during_a_request_fails_only_that_attempt() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    let server = parent(shim_pid(&node, &node.sandbox("old").await.0).await);
    let pid = Pid::from_raw(server).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    wait_until(|| read_proc(server, "status").contains("State:\tT")).await;
    let kill_after_request = async {
        // The runtime creates a shim's log and sends the request without yielding in between.
        let sandboxes = || fs::read_dir(node.dir.path().join("sandboxes")).unwrap().flatten();
        wait_until(|| sandboxes().filter(|dir| dir.path().join("shim.log").exists()).count() == 2).await;
        kill(pid);
    };
    let pod = node.pod("new");
    let (attempt, ()) = tokio::join!(node.runtime.run_sandbox(&pod), kill_after_request);
    let error = attempt.unwrap_err().to_string();
    assert!(error.ends_with("exited early"), "{error}");
    node.runtime.run_sandbox(&pod).await.unwrap();
    node.finish().await;
}

#[tokio::test]
async fn as_root_executed_shim_reports_readiness_or_its_failure() {
    if skip() {
        return;
    }
    let node = NodeFixture::start().await;
    // The pod provides a cgroup that is removed at the end.
    let cgroup = format!("{}/executed", node.sandbox("web").await.1.linux.cgroup_parent);
    let dir = tempfile::tempdir().unwrap();
    let program = std::env::current_exe().unwrap();
    let mut config = ShimConfig::new("id", dir.path().to_owned(), dir.path().to_owned(), cgroup);
    shim::start(&program, &shim_args(), &config).await.unwrap().call(&Request::Shutdown).await.unwrap();
    let error = shim::start(Path::new("/bin/true"), &[], &config).await.unwrap_err().to_string();
    assert!(error.ends_with("exited early"), "{error}");
    config.sysctls.push(("kernel.shm_missing".to_owned(), "1".to_owned()));
    let error = shim::start(&program, &shim_args(), &config).await.unwrap_err().to_string();
    assert!(error.contains("sysctl kernel.shm_missing"), "{error}");
    node.finish().await;
}
