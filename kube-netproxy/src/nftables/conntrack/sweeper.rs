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
    /// The changed Service addresses whose conntrack entries the next sweep checks; `None` while no sweep
    /// task is running.
    pending: Mutex<Option<ChangedFrontends>>,
}

impl ConntrackSweeper {
    /// Opens a sweeper for the calling thread's network namespace.
    pub(in crate::nftables) fn open() -> Result<Self> {
        Ok(Self(Arc::new(SweeperState {
            socket: Mutex::new(NetfilterSocket::open()?),
            worker: WorkerThread::default(),
            pending: Mutex::new(None),
        })))
    }

    /// Schedules a sweep for the remaining stale entries. Requires a tokio runtime.
    pub(in crate::nftables) fn schedule(&self, stale: StaleConntrackEntries) {
        let mut next = self.0.pending.lock();
        match next.as_mut() {
            // A sweep task is already running, so update the Service addresses in its queue to their latest state.
            Some(next) => {
                for (key, now) in stale.frontends {
                    if stale.needs_sweep || next.contains_key(&key) {
                        next.insert(key, now);
                    }
                }
            }
            None if stale.needs_sweep && !stale.frontends.is_empty() => {
                *next = Some(stale.frontends);
                tokio::spawn(self.clone().run());
            }
            None => {}
        }
    }

    /// Scans the conntrack table for stale entries until no changed Service addresses are queued.
    async fn run(self) {
        while let Some(frontends) = self.take_pending() {
            let shared = self.0.clone();
            let sweep = move || delete_stale(&mut shared.socket.lock(), &frontends);
            if self.0.worker.run(sweep).await.is_none() {
                self.0.pending.lock().take();
                return;
            }
            tokio::time::sleep(SWEEP_INTERVAL).await;
        }
    }

    fn take_pending(&self) -> Option<ChangedFrontends> {
        let mut next = self.0.pending.lock();
        let queued = next.take()?;
        if queued.is_empty() {
            return None;
        }
        // An empty queue tells `schedule` that this task is still running.
        *next = Some(ChangedFrontends::new());
        Some(queued)
    }
}
