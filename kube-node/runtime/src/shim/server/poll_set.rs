//! Builds and polls the shim's set of file descriptors.

use std::os::fd::AsFd;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{PollToken, RELEASE_DELAY, ShimServer};
use crate::shim::conn::{ShimConnection, ShimConnectionKind};
use crate::shim::log::LogStream;
use crate::shim::task::ShimProcess;

impl ShimServer {
    /// Polls all file descriptors and returns those that are ready.
    pub(super) fn poll_events(&self) -> Vec<(PollToken, PollFlags)> {
        let mut tokens = Vec::new();
        let mut fds = Vec::new();
        let mut add = |token, fd, flags| {
            tokens.push(token);
            fds.push(PollFd::from_borrowed_fd(fd, flags));
        };
        add(PollToken::Listener, self.listener.as_fd(), PollFlags::IN);
        self.conns.iter().for_each(|(id, conn)| self.watch_conn(*id, conn, &mut add));
        self.tasks.iter().for_each(|(id, task)| self.watch_task(*id, task, &mut add));
        let draining = self.tasks.values().any(|task| task.exit.is_some());
        let timeout = if draining {
            Timespec { tv_sec: 0, tv_nsec: 100_000_000 }
        } else if self.release_at.is_some() {
            Timespec { tv_sec: RELEASE_DELAY.as_secs().cast_signed(), tv_nsec: 0 }
        } else {
            Timespec { tv_sec: 30, tv_nsec: 0 }
        };
        if poll(&mut fds, Some(&timeout)).is_err() {
            return Vec::new();
        }
        let ready = fds.iter().map(PollFd::revents);
        tokens.into_iter().zip(ready).filter(|(_, flags)| !flags.is_empty()).collect()
    }

    fn watch_conn<'a>(
        &'a self,
        id: u64,
        conn: &'a ShimConnection,
        add: &mut impl FnMut(PollToken, rustix::fd::BorrowedFd<'a>, PollFlags),
    ) {
        let mut flags = PollFlags::empty();
        let congested = match &conn.role {
            ShimConnectionKind::Streams(task) => self.tasks.get(task).is_some_and(ShimProcess::is_full),
            ShimConnectionKind::Control | ShimConnectionKind::Subscriber => false,
        };
        flags.set(PollFlags::IN, !congested);
        flags.set(PollFlags::OUT, conn.wants_write());
        add(PollToken::Conn(id), conn.fd(), flags);
    }

    fn watch_task<'a>(
        &'a self,
        id: u64,
        task: &'a ShimProcess,
        add: &mut impl FnMut(PollToken, rustix::fd::BorrowedFd<'a>, PollFlags),
    ) {
        if task.exit.is_none() {
            add(PollToken::Exit, task.pidfd.as_fd(), PollFlags::IN);
        }
        if let Some(stdin) = task.stdin.as_ref().filter(|_| task.wants_stdin_write()) {
            add(PollToken::Stdin(id), stdin.as_fd(), PollFlags::OUT);
        }
        // A slow client applies backpressure to an exec process, but an attach client never blocks a container.
        let congested = !task.is_init
            && task.conns.iter().any(|(conn, _)| self.conns.get(conn).is_some_and(ShimConnection::is_full));
        for (stream, file) in [(LogStream::Stdout, &task.stdout), (LogStream::Stderr, &task.stderr)] {
            if let Some(file) = file.as_ref().filter(|_| !congested) {
                add(PollToken::Output(id, stream), file.as_fd(), PollFlags::IN);
            }
        }
    }
}
