//! The pause process: PID 1 of a pod's shared PID namespace, which keeps the namespace alive.
//!
//! The pause process is a fork of the shim rather than a separate binary, so it costs only its unshared
//! pages. The pod's containers can see it and some can ptrace it, so it drops everything they could abuse:
//! capabilities, open files and access to the host filesystem.

use std::fs::{self, File};
use std::io::{self, PipeReader, PipeWriter, Read, Write, pipe};
use std::os::fd::AsFd;
use std::path::Path;

use rustix::event::{Timespec, poll};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitOptions, set_parent_process_death_signal, waitid, waitpid,
};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout};
use rustix::thread::set_name;

use super::container;
use super::sys::{Namespaces, close_all_but, fork, unshare};

/// Starts the pause process, and links `<dir>/pid` to its PID namespace.
///
/// An intermediate process creates that namespace, because a shim in a user namespace could not return to the
/// host's. When it exits, the shim becomes the parent of the pause process.
pub(super) fn start(dir: &Path) -> io::Result<()> {
    let (mut failure_reader, failure_writer) = pipe()?;
    let (adopted_reader, mut adopted_writer) = pipe()?;
    let intermediate = fork(|| {
        if let Err(error) = run_intermediate(dir, &adopted_reader, &failure_writer) {
            report_failure(&failure_writer, &error);
        }
    })?;
    drop(failure_writer);

    waitpid(Some(intermediate), WaitOptions::empty())?;
    adopted_writer.write_all(&[0])?;

    // The pipe reaches EOF once the pause process has dropped its privileges and files. No container may
    // start before that.
    let mut failure = String::new();
    failure_reader.read_to_string(&mut failure)?;
    if !failure.is_empty() {
        return Err(io::Error::other(failure));
    }
    Ok(())
}

/// Creates the PID namespace, and forks the pause process into it.
fn run_intermediate(dir: &Path, adopted: &PipeReader, failures: &PipeWriter) -> io::Result<()> {
    unshare(Namespaces::NEWPID)?;
    let pause = fork(|| {
        let Err(error) = run(dir, adopted);
        report_failure(failures, &error);
    })?;
    link_namespace(dir, pause)
}

fn report_failure(mut failures: &PipeWriter, error: &io::Error) {
    // The write fails only if the shim is gone.
    let _ = write!(failures, "kube-pause: {error}");
}

fn link_namespace(dir: &Path, pause: Pid) -> io::Result<()> {
    let path = dir.join("pid");
    // Usually there is no stale link, and `symlink` reports one that could not be removed.
    let _ = fs::remove_file(&path);
    std::os::unix::fs::symlink(format!("/proc/{}/ns/pid", pause.as_raw_pid()), path)
}

/// The pause process's main function, which reaps orphaned processes.
fn run(dir: &Path, mut adopted: &PipeReader) -> io::Result<std::convert::Infallible> {
    set_name(c"kube-pause")?;
    let null = File::options().read(true).write(true).open("/dev/null")?;
    container::drop_privileges_and_rootfs(dir).map_err(io::Error::other)?;

    // Wait until the shim is the parent, or the intermediate process's exit would trigger the death signal.
    adopted.read_exact(&mut [0])?;
    set_parent_process_death_signal(Some(Signal::KILL))?;

    dup2_stdin(&null)?;
    dup2_stdout(&null)?;
    dup2_stderr(&null)?;
    close_all_but(null.as_fd())?;

    loop {
        // With no children `waitid` fails immediately, so sleep before retrying. The pause process is killed
        // when the shim exits.
        if waitid(WaitId::All, WaitIdOptions::EXITED).is_err() {
            let _woken = poll(&mut [], Some(&Timespec { tv_sec: 1, tv_nsec: 0 }));
        }
    }
}
