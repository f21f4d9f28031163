//! The shim's handlers for kubelet requests.

use std::fs::File;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, TcpStream};
use std::os::fd::{AsFd, BorrowedFd};

use jiff::Timestamp;
use kube_node_host::oci::Resources;
use rustix::process::Signal;
use rustix_libc_wrappers::process::SignalExt;

use super::{ShimServer, encode_reply};
use crate::shim::conn::ShimConnectionKind;
use crate::shim::container::{self, ExecTarget};
use crate::shim::log::CriLogWriter;
use crate::shim::protocol::{Event, Reply, Request, ShimContainerStatus, StartContainer, StartExec, Streams};
use crate::shim::task::ShimProcess;

impl ShimServer {
    pub(super) fn send_reply(&mut self, id: u64, response: &Reply) {
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.send_bytes(&encode_reply(response));
        }
    }

    fn send_descriptor(&mut self, id: u64, descriptor: BorrowedFd<'_>) {
        if let Some(conn) = self.conns.get_mut(&id) {
            conn.send_with_descriptor(&encode_reply(&Reply::Done), descriptor);
        }
    }

    pub(super) fn on_request(&mut self, conn: u64, request: Request) {
        let response = match request {
            Request::Report => Reply::Report(self.report.clone()),
            Request::Start(request) => to_reply(self.start(&request)),
            Request::Kill { id, signal } => self.with_init(&id, |task| {
                let signal = Signal::from_raw(signal).ok_or(format!("{signal} is not a signal"))?;
                task.signal(signal).map_err(|error| error.to_string())
            }),
            Request::Delete { id } => to_reply(self.delete(&id)),
            Request::ReopenLog { id } => self.with_init(&id, |task| match &mut task.log {
                Some(log) => log.reopen().map_err(|error| error.to_string()),
                None => Ok(()),
            }),
            Request::Exec(request) => return self.exec(conn, &request),
            Request::Attach { id, streams } => self.attach(conn, &id, streams),
            Request::Forward { .. } => {
                Reply::Failed("port forwarding needs a kubelet of 0.1.3 or later".to_owned())
            }
            Request::Connect { port } => match connect_to_loopback(port) {
                Ok(socket) => return self.send_descriptor(conn, socket.as_fd()),
                Err(error) => Reply::Failed(format!("connect to port {port}: {error}")),
            },
            Request::Update { id, resources } => self.update(&id, &resources),
            Request::Subscribe => {
                if let Some(conn) = self.conns.get_mut(&conn) {
                    conn.role = ShimConnectionKind::Subscriber;
                }
                Reply::Done
            }
            Request::Shutdown => return self.begin_shutdown(conn),
        };
        self.send_reply(conn, &response);
    }

    fn with_init(&mut self, id: &str, action: impl FnOnce(&mut ShimProcess) -> Result<(), String>) -> Reply {
        match self.tasks.values_mut().find(|task| task.is_init && task.container == id) {
            Some(task) => to_reply(action(task)),
            None => Reply::NotFound(id.to_owned()),
        }
    }

    fn start(&mut self, request: &StartContainer) -> Result<(), String> {
        if self.bundles.contains_key(&request.id) || self.shutdown.is_some() {
            return Err("the container has been started before".to_owned());
        }
        // Open the log file first, so that a container never runs without its log.
        let log =
            request.log.as_ref().map(|path| CriLogWriter::open(path, self.config.log_line_bytes)).transpose();
        let log = log.map_err(|error| format!("log file: {error}"))?;
        let launched =
            container::start(&self.config, &self.hierarchies, self.users.as_ref(), &self.node, request)?;
        let pid = launched.pid.as_raw_pid();
        let mut task =
            ShimProcess::new(&request.id, true, request.tty, launched).map_err(|error| error.to_string())?;
        task.log = log;
        task.stdin_once = request.stdin_once;
        task.cgroup.clone_from(&request.cgroup);
        if !request.stdin && !request.tty {
            task.stdin = None;
        }
        let task_id = self.allocate_id();
        self.tasks.insert(task_id, task);
        self.bundles.insert(request.id.clone(), (request.bundle.clone(), request.cgroup.clone()));
        let started_at = Timestamp::now();
        self.report.containers.push(ShimContainerStatus {
            id: request.id.clone(),
            pid,
            started_at,
            exit: None,
        });
        // Report success even if a full disk prevents saving the shim's state: the container is running, and
        // an error would make the kubelet start a duplicate.
        let _unsaved = self.save_state();
        self.publish(&Event::Started { id: request.id.clone() });
        Ok(())
    }

    fn delete(&mut self, id: &str) -> Result<(), String> {
        if self.tasks.values().any(|task| task.is_init && task.container == id) {
            return Err("the container is running".to_owned());
        }
        if let Some((_, cgroup)) = self.bundles.remove(id) {
            // Removing the container's cgroup fails while a process in it is still exiting. The kubelet
            // removes the pod's whole cgroup later.
            let _busy = self.hierarchies.remove(&cgroup);
        }
        self.report.containers.retain(|container| container.id != id);
        // Ignore a failure to save the shim's state: a full disk must not block the deletion that frees space.
        let _unsaved = self.save_state();
        Ok(())
    }

    fn exec(&mut self, conn: u64, request: &StartExec) {
        let task_id = self.allocate_id();
        let response = match self.start_exec(conn, request, task_id) {
            Ok(Some(stdin)) => return self.send_descriptor(conn, stdin.as_fd()),
            Ok(None) => Reply::Done,
            Err(None) => Reply::NotFound(request.id.clone()),
            Err(Some(error)) => Reply::Failed(error),
        };
        self.send_reply(conn, &response);
    }

    /// Starts the process, and returns its stdin if that is to be passed to the client.
    fn start_exec(
        &mut self,
        conn: u64,
        request: &StartExec,
        task_id: u64,
    ) -> Result<Option<File>, Option<String>> {
        let is_running =
            |task: &&ShimProcess| task.is_init && task.container == request.id && task.exit.is_none();
        let init = self.tasks.values().find(is_running).ok_or(None)?;
        let (bundle, cgroup) = self.bundles.get(&request.id).ok_or(None)?;
        let target = ExecTarget {
            bundle: request.bundle.as_ref().unwrap_or(bundle),
            cgroup,
            init: init.pidfd.as_fd(),
            init_pid: init.pid,
            users: self.users.as_ref(),
        };
        let launched = container::exec(&self.hierarchies, target, request).map_err(Some)?;
        let mut task = ShimProcess::new(&request.id, false, request.tty, launched)
            .map_err(|error| Some(error.to_string()))?;
        task.conns.push((conn, request.streams));
        let stdin = task.stdin.take_if(|_| request.pass_stdin && !request.tty);
        self.tasks.insert(task_id, task);
        if let Some(conn) = self.conns.get_mut(&conn) {
            conn.role = ShimConnectionKind::Streams(task_id);
        }
        Ok(stdin)
    }

    fn attach(&mut self, conn: u64, id: &str, streams: Streams) -> Reply {
        let found = self.tasks.iter_mut().find(|(_, task)| task.is_init && task.container == id);
        let (Some((task_id, task)), Some(connection)) = (found, self.conns.get_mut(&conn)) else {
            return Reply::NotFound(id.to_owned());
        };
        task.conns.push((conn, streams));
        connection.role = ShimConnectionKind::Streams(*task_id);
        Reply::Done
    }

    fn update(&self, id: &str, resources: &Resources) -> Reply {
        match self.bundles.get(id) {
            Some((_, cgroup)) => {
                to_reply(self.hierarchies.apply_limits(cgroup, resources).map_err(|error| error.to_string()))
            }
            None => Reply::NotFound(id.to_owned()),
        }
    }

    fn begin_shutdown(&mut self, conn: u64) {
        self.shutdown.get_or_insert_default().push(conn);
        for task in self.tasks.values() {
            // Ignore a failure to send SIGKILL: the process may already have exited.
            let _ended = task.signal(Signal::KILL);
        }
    }
}

/// Connects to a loopback port in the pod's network namespace, trying IPv4 and then IPv6.
fn connect_to_loopback(port: u16) -> io::Result<TcpStream> {
    let socket = TcpStream::connect((Ipv4Addr::LOCALHOST, port))
        .or_else(|error| TcpStream::connect((Ipv6Addr::LOCALHOST, port)).map_err(|_| error))?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

fn to_reply(result: Result<(), String>) -> Reply {
    result.map_or_else(Reply::Failed, |()| Reply::Done)
}
