//! Builds and polls the shim's set of file descriptors.

use std::os::fd::{AsFd, BorrowedFd};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{PollToken, RELEASE_DELAY, ShimServer};
use crate::shim::conn::{ShimConnection, ShimConnectionKind};
use crate::shim::log::LogStream;
use crate::shim::task::ShimProcess;

/// How often to check whether the time for draining an exited process's output is over.
const DRAIN_POLL_TIMEOUT: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };
/// The poll timeout while no timer is pending.
const IDLE_POLL_TIMEOUT: Timespec = Timespec { tv_sec: 30, tv_nsec: 0 };

/// The file descriptors of one `poll` call. `tokens` has the owner of each at the same index.
#[derive(Default)]
struct PollSet<'a> {
    tokens: Vec<PollToken>,
    fds: Vec<PollFd<'a>>,
}

impl<'a> PollSet<'a> {
    fn add(&mut self, token: PollToken, fd: BorrowedFd<'a>, flags: PollFlags) {
        self.tokens.push(token);
        self.fds.push(PollFd::from_borrowed_fd(fd, flags));
    }

    /// Waits for events. A failed `poll`, such as an interrupted one, yields none, and the event loop tries again.
    fn wait(mut self, timeout: Timespec) -> Vec<(PollToken, PollFlags)> {
        if poll(&mut self.fds, Some(&timeout)).is_err() {
            return Vec::new();
        }
        let events = self.fds.iter().map(PollFd::revents);
        self.tokens.into_iter().zip(events).filter(|(_, flags)| !flags.is_empty()).collect()
    }
}

impl ShimServer {
    /// Polls all file descriptors and returns those that are ready.
    pub(super) fn poll_events(&self) -> Vec<(PollToken, PollFlags)> {
        let mut set = PollSet::default();
        set.add(PollToken::Listener, self.listener.as_fd(), PollFlags::IN);
        for (id, conn) in &self.conns {
            self.watch_conn(*id, conn, &mut set);
        }
        for (id, task) in &self.tasks {
            self.watch_task(*id, task, &mut set);
        }
        set.wait(self.poll_timeout())
    }

    fn poll_timeout(&self) -> Timespec {
        let is_draining = self.tasks.values().any(|task| task.exit.is_some());
        if is_draining {
            DRAIN_POLL_TIMEOUT
        } else if self.release_at.is_some() {
            Timespec { tv_sec: RELEASE_DELAY.as_secs().cast_signed(), tv_nsec: 0 }
        } else {
            IDLE_POLL_TIMEOUT
        }
    }

    fn watch_conn<'a>(&self, id: u64, conn: &'a ShimConnection, set: &mut PollSet<'a>) {
        // A process that is slow to read its stdin applies backpressure to the client.
        let is_congested = match &conn.role {
            ShimConnectionKind::Streams(task) => self.tasks.get(task).is_some_and(ShimProcess::is_full),
            ShimConnectionKind::Control | ShimConnectionKind::Subscriber => false,
        };

        let mut flags = PollFlags::empty();
        flags.set(PollFlags::IN, !is_congested);
        flags.set(PollFlags::OUT, conn.wants_write());
        set.add(PollToken::Conn(id), conn.fd(), flags);
    }

    fn watch_task<'a>(&self, id: u64, task: &'a ShimProcess, set: &mut PollSet<'a>) {
        if task.exit.is_none() {
            set.add(PollToken::Exit, task.pidfd.as_fd(), PollFlags::IN);
        }
        if task.wants_stdin_write()
            && let Some(stdin) = &task.stdin
        {
            set.add(PollToken::Stdin(id), stdin.as_fd(), PollFlags::OUT);
        }

        // A slow client applies backpressure to an exec process, but an attach client never blocks a container.
        let mut conns = task.clients.iter().filter_map(|client| self.conns.get(&client.conn));
        let is_congested = !task.is_init() && conns.any(ShimConnection::is_full);
        if is_congested {
            return;
        }

        if let Some(stdout) = &task.stdout {
            set.add(PollToken::Output(id, LogStream::Stdout), stdout.as_fd(), PollFlags::IN);
        }
        if let Some(stderr) = &task.stderr {
            set.add(PollToken::Output(id, LogStream::Stderr), stderr.as_fd(), PollFlags::IN);
        }
    }
}
