//! The shim's handlers for kubelet requests.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, TcpStream};
use std::os::fd::{AsFd, OwnedFd};

use jiff::Timestamp;
use kube_node_host::oci::Resources;
use rustix::process::Signal;
use rustix_libc_wrappers::process::SignalExt;

use super::{ContainerPaths, ShimServer, encode_reply};
use crate::shim::conn::ShimConnectionKind;
use crate::shim::container::{self, ExecTarget, SetupError};
use crate::shim::log::CriLogWriter;
use crate::shim::protocol::{Event, Reply, Request, ShimContainerStatus, StartContainer, StartExec, Streams};
use crate::shim::task::ShimProcess;

/// The reason why a request failed. The kubelet receives only the message, which therefore includes the cause.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error("container {id} does not exist")]
    NotFound { id: String },
    #[error("the container has been started before")]
    AlreadyStarted,
    #[error("the container is running")]
    StillRunning,
    #[error("{number} is not a signal")]
    InvalidSignal { number: i32 },
    #[error("port forwarding needs a kubelet of 0.1.3 or later")]
    ForwardUnsupported,
    #[error("connect to port {port}: {cause}")]
    Connect { port: u16, cause: io::Error },
    #[error("log file: {cause}")]
    OpenLog { cause: io::Error },
    #[error(transparent)]
    Setup(#[from] SetupError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl RequestError {
    fn not_found(id: &str) -> Self {
        Self::NotFound { id: id.to_owned() }
    }

    fn into_reply(self) -> Reply {
        match self {
            Self::NotFound { id } => Reply::NotFound(id),
            error => Reply::Failed(error.to_string()),
        }
    }
}

impl ShimServer {
    pub(super) fn send_reply(&mut self, id: u64, reply: &Reply) {
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.send_bytes(&encode_reply(reply));
        }
    }

    /// Replies with success, and passes `descriptor` along.
    fn send_descriptor(&mut self, id: u64, descriptor: OwnedFd) {
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.send_with_descriptor(&encode_reply(&Reply::Done), descriptor.as_fd());
        }
    }

    /// Serves a request of the connection `conn`. The reply is sent at once, except that to a shutdown.
    pub(super) fn on_request(&mut self, conn: u64, request: Request) {
        let result = match request {
            Request::Report => return self.send_reply(conn, &Reply::Report(self.report.clone())),
            Request::Start(request) => self.start(&request),
            Request::Kill { id, signal } => self.kill(&id, signal),
            Request::Delete { id } => self.delete(&id),
            Request::ReopenLog { id } => self.reopen_log(&id),
            Request::Exec(request) => match self.exec(conn, &request) {
                Ok(Some(stdin)) => return self.send_descriptor(conn, stdin),
                Ok(None) => Ok(()),
                Err(error) => Err(error),
            },
            Request::Attach { id, streams } => self.attach(conn, &id, streams),
            Request::Forward { .. } => Err(RequestError::ForwardUnsupported),
            Request::Connect { port } => match connect_to_loopback(port) {
                Ok(socket) => return self.send_descriptor(conn, socket.into()),
                Err(cause) => Err(RequestError::Connect { port, cause }),
            },
            Request::Update { id, resources } => self.update(&id, &resources),
            Request::Subscribe => {
                self.set_role(conn, ShimConnectionKind::Subscriber);
                Ok(())
            }
            Request::Shutdown => return self.begin_shutdown(conn),
        };

        let reply = match result {
            Ok(()) => Reply::Done,
            Err(error) => error.into_reply(),
        };
        self.send_reply(conn, &reply);
    }

    fn set_role(&mut self, conn: u64, role: ShimConnectionKind) {
        if let Some(conn) = self.conns.get_mut(&conn) {
            conn.role = role;
        }
    }

    fn init_process(&mut self, id: &str) -> Result<&mut ShimProcess, RequestError> {
        self.tasks.values_mut().find(|task| task.is_init_of(id)).ok_or_else(|| RequestError::not_found(id))
    }

    fn start(&mut self, request: &StartContainer) -> Result<(), RequestError> {
        if self.containers.contains_key(&request.id) || self.shutdown.is_some() {
            return Err(RequestError::AlreadyStarted);
        }

        // Open the log file first, so that a container never runs without its log.
        let log = request
            .log
            .as_ref()
            .map(|path| CriLogWriter::open(path, self.config.log_line_bytes))
            .transpose()
            .map_err(|cause| RequestError::OpenLog { cause })?;

        let launched =
            container::start(&self.config, &self.hierarchies, self.users.as_ref(), &self.node, request)?;
        let pid = launched.pid.as_raw_pid();
        let task = ShimProcess::init(request, launched, log)?;
        let task_id = self.allocate_id();
        self.tasks.insert(task_id, task);

        let paths = ContainerPaths { bundle: request.bundle.clone(), cgroup: request.cgroup.clone() };
        self.containers.insert(request.id.clone(), paths);
        self.report.containers.push(ShimContainerStatus {
            id: request.id.clone(),
            pid,
            started_at: Timestamp::now(),
            exit: None,
        });

        // Report success even if a full disk prevents saving the shim's state: the container is running, and
        // an error would make the kubelet start a duplicate.
        let _ = self.save_state();
        self.publish(&Event::Started { id: request.id.clone() });
        Ok(())
    }

    fn kill(&mut self, id: &str, number: i32) -> Result<(), RequestError> {
        let init = self.init_process(id)?;
        let signal = Signal::from_raw(number).ok_or(RequestError::InvalidSignal { number })?;
        Ok(init.signal(signal)?)
    }

    fn reopen_log(&mut self, id: &str) -> Result<(), RequestError> {
        if let Some(log) = &mut self.init_process(id)?.log {
            log.reopen()?;
        }
        Ok(())
    }

    fn delete(&mut self, id: &str) -> Result<(), RequestError> {
        if self.tasks.values().any(|task| task.is_init_of(id)) {
            return Err(RequestError::StillRunning);
        }

        if let Some(paths) = self.containers.remove(id) {
            // Removing the container's cgroup fails while a process in it is still exiting. The kubelet
            // removes the pod's whole cgroup later.
            let _ = self.hierarchies.remove(&paths.cgroup);
        }
        self.report.containers.retain(|container| container.id != id);

        // Ignore a failure to save the shim's state: a full disk must not block the deletion that frees space.
        let _ = self.save_state();
        Ok(())
    }

    /// Starts an exec process, and returns its stdin if that is to be passed to the client.
    fn exec(&mut self, conn: u64, request: &StartExec) -> Result<Option<OwnedFd>, RequestError> {
        let task_id = self.allocate_id();
        let running_init =
            self.tasks.values().find(|task| task.is_init_of(&request.id) && task.exit.is_none());
        let (Some(init), Some(paths)) = (running_init, self.containers.get(&request.id)) else {
            return Err(RequestError::not_found(&request.id));
        };

        let target = ExecTarget {
            bundle: request.bundle.as_ref().unwrap_or(&paths.bundle),
            cgroup: &paths.cgroup,
            init: init.pidfd.as_fd(),
            init_pid: init.pid,
            users: self.users.as_ref(),
        };
        let launched = container::exec(&self.hierarchies, target, request)?;

        let mut task = ShimProcess::exec(request, launched)?;
        task.attach(conn, request.streams);
        // With a TTY, stdin is the pty's master, which also carries the output that the shim relays.
        let stdin = if request.pass_stdin && !request.tty { task.stdin.take() } else { None };

        self.tasks.insert(task_id, task);
        self.set_role(conn, ShimConnectionKind::Streams(task_id));
        Ok(stdin.map(OwnedFd::from))
    }

    fn attach(&mut self, conn: u64, id: &str, streams: Streams) -> Result<(), RequestError> {
        let init = self.tasks.iter_mut().find(|(_, task)| task.is_init_of(id));
        let (Some((task_id, task)), Some(connection)) = (init, self.conns.get_mut(&conn)) else {
            return Err(RequestError::not_found(id));
        };

        task.attach(conn, streams);
        connection.role = ShimConnectionKind::Streams(*task_id);
        Ok(())
    }

    fn update(&self, id: &str, resources: &Resources) -> Result<(), RequestError> {
        let paths = self.containers.get(id).ok_or_else(|| RequestError::not_found(id))?;
        Ok(self.hierarchies.apply_limits(&paths.cgroup, resources)?)
    }

    /// Kills all processes. The event loop replies to `conn` once they have exited.
    fn begin_shutdown(&mut self, conn: u64) {
        self.shutdown.get_or_insert_default().push(conn);
        for task in self.tasks.values() {
            // Ignore a failure to send SIGKILL: the process may already have exited.
            let _ = task.signal(Signal::KILL);
        }
    }
}

/// Connects to a loopback port in the pod's network namespace, trying IPv4 and then IPv6.
fn connect_to_loopback(port: u16) -> io::Result<TcpStream> {
    let socket = match TcpStream::connect((Ipv4Addr::LOCALHOST, port)) {
        Ok(socket) => socket,
        Err(ipv4_error) => TcpStream::connect((Ipv6Addr::LOCALHOST, port)).map_err(|_| ipv4_error)?,
    };
    socket.set_nonblocking(true)?;
    Ok(socket)
}
