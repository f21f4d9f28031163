//! Handles process exits and closed connections in the shim.

use jiff::{SignedDuration, Timestamp};
use rustix::process::{Signal, WaitOptions, wait};

use super::ShimServer;
use crate::shim::conn::{ShimConnection, ShimConnectionKind};
use crate::shim::container::run_poststop_hooks;
use crate::shim::processes::kill_container;
use crate::shim::protocol::{Event, Exit, Frame};
use crate::shim::task::ProcessRole;

/// The time to keep reading an exited process's output, whose pipes its children may still hold open.
const DRAIN_TIMEOUT: SignedDuration = SignedDuration::from_secs(2);
/// As in shells, the exit code of a process that a signal killed is this plus the signal's number.
const SIGNAL_EXIT_CODE_BASE: i32 = 128;
const UNKNOWN_EXIT_CODE: i32 = 255;

impl ShimServer {
    /// Reaps exited children: the pod's own processes, and orphans that were reparented to the shim.
    pub(super) fn reap(&mut self) {
        while let Ok(Some((pid, status))) = wait(WaitOptions::NOHANG) {
            let Some(task) = self.tasks.values_mut().find(|task| task.pid == pid && task.exit.is_none())
            else {
                continue;
            };

            let signal = status.terminating_signal();
            let code = match signal {
                Some(signal) => SIGNAL_EXIT_CODE_BASE + signal,
                None => status.exit_status().unwrap_or(UNKNOWN_EXIT_CODE),
            };
            let oom = match &task.role {
                ProcessRole::Init { cgroup, .. } => self.hierarchies.oom_kills(cgroup) > 0,
                ProcessRole::Exec => false,
            };
            task.exit = Some(Exit { code, signal, oom, at: Timestamp::now() });

            if let ProcessRole::Init { cgroup, .. } = &task.role {
                // In a shared PID namespace, a container's other processes do not die with its init process.
                kill_container(&self.hierarchies, cgroup);
            }
        }
    }

    /// Reports the exit of each process whose output has been drained.
    pub(super) fn finish_tasks(&mut self) {
        let now = Timestamp::now();
        let mut finished = Vec::new();
        for (id, task) in &self.tasks {
            if let Some(exit) = task.exit
                && (task.is_drained() || now.duration_since(exit.at) > DRAIN_TIMEOUT)
            {
                finished.push((*id, exit));
            }
        }

        for (id, exit) in finished {
            let Some(task) = self.tasks.remove(&id) else { continue };
            if task.is_init() {
                self.record_exit(&task.container, exit);
            }
            for client in &task.clients {
                if let Some(conn) = self.conns.get_mut(&client.conn) {
                    conn.send(&Frame::Exit(exit));
                    conn.close_after_flush();
                }
            }
        }
    }

    fn record_exit(&mut self, id: &str, exit: Exit) {
        if let Some(paths) = self.containers.get(id) {
            run_poststop_hooks(&self.node, id, &paths.bundle);
        }
        if let Some(container) = self.report.containers.iter_mut().find(|container| container.id == id) {
            container.exit = Some(exit);
        }
        // Ignore a failure to save the shim's state: if the disk is full, the exit status is still reported
        // to the kubelet from memory.
        let _unsaved = self.save_state();
        self.publish(&Event::Exited { id: id.to_owned(), exit });
    }

    /// Removes closed connections, and kills an exec process whose client has disconnected.
    pub(super) fn remove_closed_conns(&mut self) {
        let closed: Vec<u64> =
            self.conns.iter().filter(|(_, conn)| conn.is_finished()).map(|(id, _)| *id).collect();
        for id in closed {
            let Some(ShimConnection { role: ShimConnectionKind::Streams(task), .. }) = self.conns.remove(&id)
            else {
                continue;
            };
            let Some(task) = self.tasks.get_mut(&task) else { continue };
            task.detach(id);
            match task.role {
                ProcessRole::Exec => {
                    // Ignore the error: the process may have exited already.
                    let _ = task.signal(Signal::KILL);
                }
                ProcessRole::Init { stdin_once: true, .. } => task.close_stdin(),
                ProcessRole::Init { stdin_once: false, .. } => {}
            }
        }
    }
}
