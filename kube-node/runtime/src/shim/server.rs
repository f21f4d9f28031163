//! The shim's event loop.

mod exit;
mod poll_set;
mod request;

use std::collections::BTreeMap;
use std::io;
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::time::Duration;

use jiff::Timestamp;
use kube_node_host::cgroup::CgroupHierarchies;
use kube_node_host::private::{replace, replace_unsynced};
use rustix::event::PollFlags;
use rustix::process::getpid;
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::time::Instant;

use super::conn::{ShimConnection, ShimConnectionKind};
use super::container::NodeNamespaces;
use super::log::LogStream;
use super::protocol::{
    Event, Exit, Frame, FrameKind, MALFORMED_REQUEST, Reply, ShimConfig, ShimStatus, encode,
};
use super::task::ShimProcess;
use super::users::UserNamespace;

/// The time from a request until free memory is released. Requests come in bursts, and most of a shim's life
/// is spent between them.
const RELEASE_DELAY: Duration = Duration::from_secs(1);

/// Identifies the owner of a file descriptor in the poll set.
#[derive(Clone, Copy, Debug)]
enum PollToken {
    Listener,
    Conn(u64),
    Exit,
    Stdin(u64),
    Output(u64, LogStream),
}

/// The OCI bundle and the cgroup with which a container was started.
#[derive(Debug)]
struct ContainerPaths {
    bundle: PathBuf,
    cgroup: String,
}

/// The state of one pod's shim.
#[derive(Debug)]
pub(super) struct ShimServer {
    config: ShimConfig,
    listener: UnixListener,
    hierarchies: CgroupHierarchies,
    users: Option<UserNamespace>,
    node: NodeNamespaces,
    conns: BTreeMap<u64, ShimConnection>,
    /// The processes whose exit has not been reported yet.
    tasks: BTreeMap<u64, ShimProcess>,
    /// The containers that have been started and not deleted, by ID.
    containers: BTreeMap<String, ContainerPaths>,
    report: ShimStatus,
    /// The last ID that was given to a connection or a task.
    last_id: u64,
    /// Set once shutdown has begun. Lists the connections to reply to when all tasks have exited.
    shutdown: Option<Vec<u64>>,
    /// When to release the memory that recent requests have used.
    release_at: Option<Instant>,
}

impl ShimServer {
    pub(super) fn new(
        config: ShimConfig,
        listener: UnixListener,
        hierarchies: CgroupHierarchies,
        users: Option<UserNamespace>,
        node: NodeNamespaces,
    ) -> io::Result<Self> {
        listener.set_nonblocking(true)?;
        let report = ShimStatus { pid: getpid().as_raw_pid(), containers: Vec::new() };
        let server = Self {
            config,
            listener,
            hierarchies,
            users,
            node,
            conns: BTreeMap::new(),
            tasks: BTreeMap::new(),
            containers: BTreeMap::new(),
            report,
            last_id: 0,
            shutdown: None,
            release_at: None,
        };
        server.save_state()?;
        Ok(server)
    }

    /// Runs the event loop until a [`Request::Shutdown`] completes.
    pub(super) fn run(&mut self, release_memory: fn()) {
        while !self.try_finish_shutdown() {
            for (token, flags) in self.poll_events() {
                self.handle(token, flags);
            }
            self.reap();
            self.finish_tasks();
            self.remove_closed_conns();

            if self.release_at.is_some_and(|at| at <= Instant::now()) {
                self.release_at = None;
                release_memory();
            }
        }
    }

    fn try_finish_shutdown(&mut self) -> bool {
        let Some(waiting) = &self.shutdown else { return false };
        if !self.tasks.is_empty() {
            return false;
        }
        for id in waiting {
            if let Some(conn) = self.conns.get_mut(id) {
                conn.send_bytes(&encode_reply(&Reply::Done));
            }
        }
        true
    }

    fn handle(&mut self, token: PollToken, flags: PollFlags) {
        match token {
            PollToken::Listener => self.accept(),
            PollToken::Conn(id) => self.on_conn(id, flags),
            // The event only wakes the loop, which reaps after every poll.
            PollToken::Exit => {}
            PollToken::Stdin(id) => {
                if let Some(task) = self.tasks.get_mut(&id) {
                    task.flush_stdin();
                }
            }
            PollToken::Output(id, stream) => self.on_output(id, stream),
        }
    }

    /// Accepts all waiting connections. After an error, the rest wait for the next poll. A connection that cannot
    /// be set up is closed, which its client reports.
    fn accept(&mut self) {
        while let Ok((socket, _)) = self.listener.accept() {
            if let Ok(conn) = ShimConnection::new(socket) {
                let id = self.allocate_id();
                self.conns.insert(id, conn);
            }
        }
    }

    fn allocate_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    fn on_conn(&mut self, id: u64, flags: PollFlags) {
        let Some(conn) = self.conns.get_mut(&id) else { return };
        if flags.contains(PollFlags::OUT) {
            conn.flush();
        }

        let is_readable = flags.intersects(PollFlags::IN | PollFlags::HUP | PollFlags::ERR);
        let peer_closed = is_readable && conn.read_available();

        // The frames that arrived before the peer closed still count. The connection is looked up for each,
        // because handling a frame borrows the whole server.
        while let Some((kind, payload)) = self.conns.get_mut(&id).and_then(ShimConnection::next_frame) {
            self.on_frame(id, kind, payload);
        }
        if peer_closed && let Some(conn) = self.conns.get_mut(&id) {
            conn.disconnect();
        }
    }

    fn on_frame(&mut self, id: u64, kind: FrameKind, payload: Vec<u8>) {
        if kind == FrameKind::Control {
            self.release_at = Some(Instant::now() + RELEASE_DELAY);
            match serde_json::from_slice(&payload) {
                Ok(request) => self.on_request(id, request),
                Err(error) => self.send_reply(id, &Reply::Failed(format!("{MALFORMED_REQUEST}: {error}"))),
            }
            return;
        }
        if let Some(frame) = Frame::decode(kind, payload)
            && let Some(&ShimConnectionKind::Streams(task)) = self.conns.get(&id).map(|conn| &conn.role)
        {
            self.on_stream_frame(task, id, frame);
        }
    }

    fn on_stream_frame(&mut self, task: u64, conn: u64, frame: Frame) {
        let Some(task) = self.tasks.get_mut(&task) else { return };
        if !task.accepts_input_from(conn) {
            return;
        }

        match frame {
            Frame::Stdin(data) => task.push_stdin(&data),
            Frame::StdinEof => {
                // A TTY has no EOF, only a hangup.
                if task.tty {
                    return;
                }
                if !task.keeps_stdin_open() {
                    task.close_stdin();
                    return;
                }

                // The container never sees the EOF, so detach the client as containerd does. The client would
                // otherwise wait forever.
                task.detach(conn);
                if let Some(conn) = self.conns.get_mut(&conn) {
                    conn.send(&Frame::Exit(Exit { code: 0, signal: None, oom: false, at: Timestamp::now() }));
                    conn.close_after_flush();
                }
            }
            Frame::Resize(columns, rows) => {
                let size = Winsize { ws_col: columns, ws_row: rows, ws_xpixel: 0, ws_ypixel: 0 };
                if task.tty
                    && let Some(terminal) = &task.stdout
                {
                    // Ignore a failed terminal resize: the process may have just exited.
                    let _ = tcsetwinsize(terminal, size);
                }
            }
            // Only a shim sends these.
            Frame::Stdout(_) | Frame::Stderr(_) | Frame::Exit(_) | Frame::Event(_) => {}
            // Port-forward data does not pass through this shim.
            Frame::Data(_) | Frame::DataEof => {}
        }
    }

    /// Logs a process's output, and forwards it to the clients that are attached to the stream.
    fn on_output(&mut self, id: u64, stream: LogStream) {
        let Some(task) = self.tasks.get_mut(&id) else { return };
        let Some(data) = task.read(stream) else { return };

        for client in &task.clients {
            let (kind, is_wanted) = match stream {
                LogStream::Stdout => (FrameKind::Stdout, client.streams.stdout),
                LogStream::Stderr => (FrameKind::Stderr, client.streams.stderr),
            };
            if is_wanted && let Some(conn) = self.conns.get_mut(&client.conn) {
                conn.send_bytes(&encode(kind, &data));
            }
        }
    }

    fn publish(&mut self, event: &Event) {
        for conn in self.conns.values_mut() {
            if matches!(conn.role, ShimConnectionKind::Subscriber) {
                conn.send(&Frame::Event(event.clone()));
            }
        }
    }

    /// Saves the state. Only an exit is synced: no process survives a power loss, so nothing else is needed
    /// after one.
    fn save_state(&self) -> io::Result<()> {
        let has_exit = self.report.containers.iter().any(|container| container.exit.is_some());
        let save = if has_exit { replace } else { replace_unsynced };
        save(&self.config.dir.join("state.json"), &serde_json::to_vec(&self.report)?)
    }
}

fn encode_reply(response: &Reply) -> Vec<u8> {
    encode(FrameKind::Control, &serde_json::to_vec(response).unwrap_or_default())
}
