//! Deletes stale conntrack entries in the background, after a sync.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use super::dump::delete_stale;
use super::stale::{ChangedFrontends, StaleConntrackEntries};
use crate::Result;
use crate::netlink::NetfilterSocket;
use crate::nftables::worker::WorkerThread;

/// Delay between two dumps, so that frequent changes do not keep a CPU busy.
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);

/// Deletes stale conntrack entries in the background, after a sync. A connection that starts during a sweep
/// may be checked against the previous state, in which case its entry is deleted and created again.
#[derive(Debug, Clone)]
pub(in crate::nftables) struct ConntrackSweeper(Arc<SweeperState>);

#[derive(Debug)]
struct SweeperState {
    socket: Mutex<NetfilterSocket>,
    worker: WorkerThread,
    task: Mutex<SweepTask>,
}

/// The state of the background task, of which there is at most one.
#[derive(Debug)]
enum SweepTask {
    Stopped,
    Running {
        /// The changed frontends whose conntrack entries the next sweep checks.
        queued: ChangedFrontends,
    },
}

impl ConntrackSweeper {
    /// Opens a sweeper for the calling thread's network namespace.
    pub(in crate::nftables) fn open() -> Result<Self> {
        Ok(Self(Arc::new(SweeperState {
            socket: Mutex::new(NetfilterSocket::open()?),
            worker: WorkerThread::default(),
            task: Mutex::new(SweepTask::Stopped),
        })))
    }

    /// Schedules a sweep for the remaining stale entries. Requires a tokio runtime.
    pub(in crate::nftables) fn schedule(&self, stale: StaleConntrackEntries) {
        let mut task = self.0.task.lock();
        if let SweepTask::Running { queued } = &mut *task {
            for (key, frontend) in stale.frontends {
                // A queued frontend is updated even if this change needs no sweep, or the connections to its new
                // endpoints would count as stale.
                if stale.needs_sweep || queued.contains_key(&key) {
                    queued.insert(key, frontend);
                }
            }
        } else if stale.needs_sweep && !stale.frontends.is_empty() {
            *task = SweepTask::Running { queued: stale.frontends };
            tokio::spawn(self.clone().run());
        }
    }

    /// Scans the conntrack table for stale entries until no changed Service addresses are queued.
    async fn run(self) {
        while let Some(frontends) = self.take_queued_or_stop() {
            let shared = self.0.clone();
            let sweep = move || delete_stale(&mut shared.socket.lock(), &frontends);
            if self.0.worker.run(sweep).await.is_none() {
                tracing::debug!("a conntrack sweep panicked, so the queued frontends are not checked");
                *self.0.task.lock() = SweepTask::Stopped;
                return;
            }
            tokio::time::sleep(SWEEP_INTERVAL).await;
        }
    }

    /// Takes the queue or, if it is empty, marks the task as stopped. One lock covers both, so that `schedule`
    /// never queues work for a task that is about to end.
    fn take_queued_or_stop(&self) -> Option<ChangedFrontends> {
        let mut task = self.0.task.lock();
        if let SweepTask::Running { queued } = &mut *task
            && !queued.is_empty()
        {
            return Some(std::mem::take(queued));
        }
        *task = SweepTask::Stopped;
        None
    }
}
