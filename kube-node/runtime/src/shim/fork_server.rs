//! The fork server: a single-threaded process that forks the shims of one kubelet.
//!
//! Executing a large position-independent binary takes milliseconds, and its relocations dirty megabytes that
//! no other process shares. Forked shims share those pages. Linking at a fixed address would avoid them too,
//! but would cost the API server its address space randomization, and a library cannot choose it.
//!
//! The server never reads a pod's configuration, so a shim inherits nothing about other pods. Shims do not
//! depend on it: it exits with the kubelet, or when it has had no shim for a while, and is started on demand.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut, Write};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::FileExt;
use std::path::Path;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::retry_on_intr;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags, Shutdown, recvmsg, sendmsg, shutdown,
};
use rustix::process::{Pid, PidfdFlags, WaitOptions, pidfd_open, wait};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout, stdin};

use super::entry::{self, FAILED_PREFIX, PROGRAM_NAME};
use super::sys;

/// The `argv[0]` that makes a binary run as the fork server. Its stdin is a `SOCK_SEQPACKET` socket.
pub(super) const FORK_SERVER_NAME: &str = "kube-fork";
/// How long the server stays without a shim.
const IDLE_TIMEOUT: Timespec = Timespec { tv_sec: 10, tv_nsec: 0 };
const MAX_PATH_BYTES: usize = 4096;

/// A request for one shim.
#[derive(Clone, Copy, Debug)]
pub(super) struct ForkRequest<'a> {
    /// The file with the shim's configuration.
    pub(super) config: &'a Path,
    pub(super) stdout: BorrowedFd<'a>,
    pub(super) stderr: BorrowedFd<'a>,
}

impl ForkRequest<'_> {
    /// Sends the request without blocking. If this fails, the server forks no shim for it.
    pub(super) fn send(&self, socket: BorrowedFd<'_>) -> io::Result<()> {
        let streams = [self.stdout, self.stderr];
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
        let mut control = SendAncillaryBuffer::new(&mut space);
        control.push(SendAncillaryMessage::ScmRights(&streams));
        let data = [IoSlice::new(self.config.as_os_str().as_bytes())];
        sendmsg(socket, &data, &mut control, SendFlags::NOSIGNAL | SendFlags::DONTWAIT)?;
        Ok(())
    }

    /// Turns the forked child into the shim, and returns its exit code.
    fn run_shim(&self, release_memory: fn()) -> i32 {
        if let Err(error) = self.replace_descriptors() {
            self.report_failure(&error);
            return 1;
        }
        // Only `ps` and the cleanup of a rootless node read the command line.
        let _unchanged = set_command_line(self.config);
        entry::run(Some(self.config), release_memory)
    }

    fn replace_descriptors(&self) -> io::Result<()> {
        dup2_stdin(File::open("/dev/null")?)?;
        dup2_stdout(self.stdout)?;
        dup2_stderr(self.stderr)?;
        sys::close_all_but(stdin())
    }

    fn report_failure(&self, error: &io::Error) {
        // Without this message the kubelet still sees the pipe close, and reports that the shim exited early.
        if let Ok(stdout) = self.stdout.try_clone_to_owned() {
            let _ = writeln!(File::from(stdout), "{FAILED_PREFIX}fork: {error}");
        }
    }
}

/// A [`ForkRequest`] as the server receives it, with its own copies of the descriptors.
struct ReceivedRequest<'a> {
    config: &'a Path,
    stdout: OwnedFd,
    stderr: OwnedFd,
}

/// A forked shim that has not been reaped yet.
struct ForkedShim {
    pid: Pid,
    pidfd: OwnedFd,
}

/// Serves requests until the socket is closed.
pub(super) fn run(release_memory: fn()) -> io::Result<()> {
    // The server works without its name, so a failure to set it is ignored.
    let _ = rustix::thread::set_name(c"kube-fork");

    let mut shims: Vec<ForkedShim> = Vec::new();
    loop {
        let has_request = wait_for_event(&shims)?;
        while let Ok(Some((exited, _))) = wait(WaitOptions::NOHANG) {
            shims.retain(|shim| shim.pid != exited);
        }
        if !has_request {
            continue;
        }

        let mut buffer = [0; MAX_PATH_BYTES];
        let Some(ReceivedRequest { config, stdout, stderr }) = receive(&mut buffer)? else { return Ok(()) };
        let request = ForkRequest { config, stdout: stdout.as_fd(), stderr: stderr.as_fd() };

        match sys::fork(|| std::process::exit(request.run_shim(release_memory))) {
            Ok(pid) => {
                // A shim without a pidfd is reaped at the next event.
                if let Ok(pidfd) = pidfd_open(pid, PidfdFlags::empty()) {
                    shims.push(ForkedShim { pid, pidfd });
                }
            }
            Err(error) => request.report_failure(&error),
        }
    }
}

/// Waits until a shim exits or the socket is readable, and returns whether it is readable.
fn wait_for_event(shims: &[ForkedShim]) -> io::Result<bool> {
    let mut fds = vec![PollFd::from_borrowed_fd(stdin(), PollFlags::IN)];
    fds.extend(shims.iter().map(|shim| PollFd::new(&shim.pidfd, PollFlags::IN)));

    let timeout = if shims.is_empty() { Some(&IDLE_TIMEOUT) } else { None };
    let ready_count = retry_on_intr(|| poll(&mut fds, timeout))?;
    if ready_count == 0 {
        // Exiting here could lose a request. This way the kubelet's next `send` fails, and a request that has
        // just arrived is still served.
        shutdown(stdin(), Shutdown::Read)?;
    }
    Ok(fds.first().is_some_and(|socket| !socket.revents().is_empty()))
}

/// Receives a request. Returns `None` at the end of the stream, which is a read without the two descriptors.
fn receive(buffer: &mut [u8]) -> io::Result<Option<ReceivedRequest<'_>>> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(2))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let received = retry_on_intr(|| {
        recvmsg(stdin(), &mut [IoSliceMut::new(buffer)], &mut control, RecvFlags::CMSG_CLOEXEC)
    })?;
    let streams = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(descriptors) => Some(descriptors.collect::<Vec<_>>()),
        _ => None,
    });
    let Ok([stdout, stderr]) = <[OwnedFd; 2]>::try_from(streams.unwrap_or_default()) else { return Ok(None) };

    let path = OsStr::from_bytes(buffer.get(..received.bytes).unwrap_or_default());
    Ok(Some(ReceivedRequest { config: Path::new(path), stdout, stderr }))
}

/// Overwrites the inherited command line with that of an executed shim, as `setproctitle` does. The server's
/// last argument reserves the room.
fn set_command_line(config: &Path) -> io::Result<()> {
    let (start, room) =
        argument_area(&fs::read_to_string("/proc/self/stat")?).ok_or(io::ErrorKind::InvalidData)?;
    let mut line = [PROGRAM_NAME.as_bytes(), config.as_os_str().as_bytes()].join(&0);
    if line.len() >= room {
        return Err(io::ErrorKind::ArgumentListTooLong.into());
    }
    line.resize(room, 0);
    File::options().write(true).open("/proc/self/mem")?.write_all_at(&line, start)
}

/// Returns the address and size of the command line from `arg_start` and `arg_end` in `/proc/PID/stat`.
fn argument_area(stat: &str) -> Option<(u64, usize)> {
    /// The number of fields between the command name and `arg_start`.
    const FIELDS_BEFORE_ARG_START: usize = 45;

    // The command name is in parentheses, and may itself contain spaces and parentheses.
    let after_name = stat.rsplit(')').next()?;
    let mut fields = after_name.split_whitespace().skip(FIELDS_BEFORE_ARG_START);
    let start: u64 = fields.next()?.parse().ok()?;
    let end: u64 = fields.next()?.parse().ok()?;

    let size = usize::try_from(end.checked_sub(start)?).ok()?;
    Some((start, size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn argument_area_holds_the_command_line() {
        let (start, size) = argument_area(&fs::read_to_string("/proc/self/stat").unwrap()).unwrap();
        let mut area = vec![0; size];
        File::open("/proc/self/mem").unwrap().read_exact_at(&mut area, start).unwrap();
        assert_eq!(area, fs::read("/proc/self/cmdline").unwrap());
        assert_eq!(argument_area("7 (a) b) S 1 7"), None);
    }
}
