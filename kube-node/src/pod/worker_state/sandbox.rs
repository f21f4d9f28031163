//! The history of a pod's sandboxes.

use std::net::IpAddr;

use jiff::Timestamp;

use crate::pod::backoff::Backoff;

/// The pod's last IPs, and when its next sandbox may be created.
#[derive(Debug, Clone, Default)]
pub(crate) struct SandboxHistory {
    /// The IPs of the last ready sandbox, kept while the pod terminates.
    pub(crate) ips: Vec<IpAddr>,
    /// The earliest time for the next attempt to create a sandbox.
    pub(crate) retry_at: Option<Timestamp>,
    backoff: Option<Backoff>,
}

impl SandboxHistory {
    /// Records that a dead sandbox is being replaced. The first replacement is immediate, and later ones
    /// back off like container restarts: 10 s, doubling up to 5 min. Upstream has no such backoff and is
    /// limited only by relisting once a second. Here events wake the worker, so a sandbox that dies
    /// immediately would be recreated in a hot loop, each time with a network and a cgroup.
    pub(crate) fn record_replacement(&mut self, now: Timestamp) {
        let next = Backoff::next(self.backoff.as_ref(), now);
        self.retry_at = now.checked_add(next.delay).ok();
        self.backoff = Some(next);
    }

    /// Records that creating a sandbox failed. A longer backoff stays in force.
    pub(crate) fn record_failure(&mut self, retry_at: Timestamp) {
        self.retry_at = self.retry_at.max(Some(retry_at));
    }
}
