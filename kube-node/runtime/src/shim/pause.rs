//! The pause process: PID 1 of a pod's shared PID namespace, which keeps the namespace alive.
//!
//! The pause process is a fork of the shim rather than a separate binary, so it costs only its unshared
//! pages. The pod's containers can see it and some can ptrace it, so it drops everything they could abuse:
//! capabilities, open files and access to the host filesystem.

use std::fs::{self, File};
use std::io::{self, Read, Write, pipe};
use std::os::fd::AsFd;
use std::path::Path;

use rustix::event::{Timespec, poll};
use rustix::process::{WaitId, WaitIdOptions, waitid};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space, set_name};

use super::container;
use super::sys::{Namespaces, close_all_but, fork, unshare};

/// Starts the pause process, and links `<dir>/pid` to its PID namespace.
pub(super) fn start(dir: &Path) -> io::Result<()> {
    let own = File::open("/proc/thread-self/ns/pid_for_children")?;
    unshare(Namespaces::NEWPID)?;
    let (mut failure, mut writer) = pipe()?;
    let child = fork(|| {
        let Err(error) = run(dir);
        let _ignored = write!(writer, "kube-pause: {error}");
    });
    drop(writer);
    move_into_link_name_space(own.as_fd(), Some(LinkNameSpaceType::ProcessID))?;
    // The pipe reaches EOF once the pause process has dropped its privileges and files. No container may
    // start before that.
    let mut text = String::new();
    if failure.read_to_string(&mut text)? > 0 {
        return Err(io::Error::other(text));
    }
    let path = dir.join("pid");
    let _stale = fs::remove_file(&path);
    std::os::unix::fs::symlink(format!("/proc/{}/ns/pid", child?.as_raw_pid()), path)
}

/// The pause process's main function, which reaps orphaned processes.
fn run(dir: &Path) -> io::Result<std::convert::Infallible> {
    set_name(c"kube-pause")?;
    let null = File::options().read(true).write(true).open("/dev/null")?;
    container::drop_privileges_and_rootfs(dir).map_err(io::Error::other)?;
    dup2_stdin(&null)?;
    dup2_stdout(&null)?;
    dup2_stderr(&null)?;
    close_all_but(null.as_fd())?;
    loop {
        // With no children `waitid` fails immediately, so sleep before retrying. The pause process is killed
        // when the pod stops.
        if waitid(WaitId::All, WaitIdOptions::EXITED).is_err() {
            let _woken = poll(&mut [], Some(&Timespec { tv_sec: 1, tv_nsec: 0 }));
        }
    }
}
