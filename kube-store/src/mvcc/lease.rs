//! Leases and the keys attached to them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::{MvccChange, MvccState};
use crate::{DeleteRequest, KeyRange, LeaseRequest, LeaseResponse, Op, Precondition, Result, TxnRequest};

/// The minimum remaining TTL after a leader change, which equals etcd's lease checkpoint interval.
#[cfg(feature = "raft")]
const LEADER_CHANGE_GRACE: Duration = Duration::from_secs(300);

#[derive(Debug)]
struct Lease {
    ttl: Duration,
    /// The remaining TTL at the last checkpoint; `None` if there was none since the grant or last renewal.
    checkpointed_ttl: Option<Duration>,
    deadline: Instant,
    keys: BTreeSet<Bytes>,
}

/// All leases, indexed by ID and by expiry time.
#[derive(Debug, Default)]
pub(crate) struct LeaseTable {
    by_id: BTreeMap<i64, Lease>,
    by_deadline: BTreeSet<(Instant, i64)>,
}

impl LeaseTable {
    pub(super) fn exists(&self, id: i64) -> bool {
        self.by_id.contains_key(&id)
    }

    pub(super) fn insert(&mut self, id: i64, ttl: Duration, left: Option<Duration>, now: Instant) {
        let deadline = now + left.unwrap_or(ttl);
        self.by_deadline.insert((deadline, id));
        self.by_id.insert(id, Lease { ttl, checkpointed_ttl: left, deadline, keys: BTreeSet::new() });
    }

    /// Iterates over each lease's ID, granted TTL and checkpointed remaining TTL.
    #[cfg(feature = "raft")]
    pub(super) fn iter(&self) -> impl Iterator<Item = (i64, Duration, Option<Duration>)> {
        self.by_id.iter().map(|(id, lease)| (*id, lease.ttl, lease.checkpointed_ttl))
    }

    /// Sets a lease's expiry time.
    fn set_deadline(&mut self, id: i64, deadline: impl FnOnce(&Lease) -> Instant) {
        if let Some(lease) = self.by_id.get_mut(&id) {
            self.by_deadline.remove(&(lease.deadline, id));
            lease.deadline = deadline(lease);
            self.by_deadline.insert((lease.deadline, id));
        }
    }

    fn remove(&mut self, id: i64) {
        if let Some(lease) = self.by_id.remove(&id) {
            self.by_deadline.remove(&(lease.deadline, id));
        }
    }

    /// Moves a key from one lease to another. ID 0 means no lease.
    pub(super) fn reattach(&mut self, key: &Bytes, from: i64, to: i64) {
        if from == to {
            return;
        }
        if let Some(lease) = self.by_id.get_mut(&from) {
            lease.keys.remove(key);
        }
        if let Some(lease) = self.by_id.get_mut(&to) {
            lease.keys.insert(key.clone());
        }
    }
}

impl MvccState {
    pub(crate) fn lease_count(&self) -> u64 {
        self.leases.by_id.len() as u64
    }

    pub(crate) fn grant(&mut self, id: i64, ttl: Duration, now: Instant) -> Result<LeaseResponse> {
        LeaseRequest::Grant { id, ttl }.validate()?;
        if self.leases.exists(id) {
            return Err(Precondition::LeaseExists(id).into());
        }
        self.leases.insert(id, ttl, None, now);
        self.queue_change(MvccChange::Grant { id, ttl, left: None });
        Ok(LeaseResponse::Granted { id, ttl })
    }

    /// Whether `id` is a valid, unused lease ID.
    pub(crate) fn is_lease_id_available(&self, id: i64) -> bool {
        id > 0 && !self.leases.exists(id)
    }

    pub(crate) fn revoke(&mut self, id: i64) -> Result<LeaseResponse> {
        let lease = self.leases.by_id.get(&id).ok_or(Precondition::LeaseNotFound(id))?;
        // One transaction deletes all keys, so that they disappear in the same revision.
        let deletes = lease.keys.iter().map(|key| Op::Delete(DeleteRequest::new(KeyRange::Key(key.clone()))));
        let revision = self.apply(TxnRequest::of(deletes))?.revision;

        self.leases.remove(id);
        self.queue_change(MvccChange::Revoke { id });
        Ok(LeaseResponse::Revoked { revision })
    }

    pub(crate) fn keep_alive(&mut self, id: i64, now: Instant) -> Result<LeaseResponse> {
        let lease = self.leases.by_id.get_mut(&id).ok_or(Precondition::LeaseNotFound(id))?;
        let ttl = lease.ttl;
        let had_checkpoint = lease.checkpointed_ttl.take().is_some();
        self.extend_lease(id, now);
        if had_checkpoint {
            self.queue_change(MvccChange::Grant { id, ttl, left: None });
        }
        Ok(LeaseResponse::KeptAlive { id, ttl })
    }

    /// Restarts a lease's TTL in memory, without persisting anything.
    pub(crate) fn extend_lease(&mut self, id: i64, now: Instant) {
        self.leases.set_deadline(id, |lease| now + lease.ttl);
    }

    /// Whether the lease has a checkpoint of its remaining TTL.
    pub(crate) fn has_lease_checkpoint(&self, id: i64) -> bool {
        self.leases.by_id.get(&id).is_some_and(|lease| lease.checkpointed_ttl.is_some())
    }

    /// Iterates over the ID and remaining TTL of each lease whose granted TTL exceeds `interval`.
    pub(crate) fn leases_to_checkpoint(
        &self,
        interval: Duration,
        now: Instant,
    ) -> impl Iterator<Item = (i64, Duration)> {
        let long = self.leases.by_id.iter().filter(move |(_, lease)| lease.ttl > interval);
        long.map(move |(id, lease)| (*id, lease.deadline.saturating_duration_since(now)))
    }

    /// Checkpoints the remaining TTL of leases, so that a restarted or lagging member does not extend them.
    pub(crate) fn checkpoint_leases(&mut self, checkpoints: &[(i64, Duration)], now: Instant) {
        for (id, left) in checkpoints {
            let Some(lease) = self.leases.by_id.get_mut(id) else { continue };
            let ttl = lease.ttl;
            let left = (*left).min(ttl);
            lease.checkpointed_ttl = Some(left);
            self.leases.set_deadline(*id, |lease| lease.deadline.min(now + left));
            self.queue_change(MvccChange::Grant { id: *id, ttl, left: Some(left) });
        }
    }

    pub(crate) fn time_to_live(&self, id: i64, now: Instant) -> Result<LeaseResponse> {
        let lease = self.leases.by_id.get(&id).ok_or(Precondition::LeaseNotFound(id))?;
        let remaining = lease.deadline.saturating_duration_since(now);
        let keys = lease.keys.iter().cloned().collect();
        Ok(LeaseResponse::TimeToLive { id, granted: lease.ttl, remaining, keys })
    }

    pub(crate) fn lease_ids(&self) -> LeaseResponse {
        LeaseResponse::Leases(self.leases.by_deadline.iter().map(|(_, id)| *id).collect())
    }

    /// Returns the expiry time and ID of the lease that expires next.
    pub(crate) fn next_lease_expiry(&self) -> Option<(Instant, i64)> {
        self.leases.by_deadline.first().copied()
    }

    /// Iterates over the expired leases, earliest expiry first.
    #[cfg(feature = "raft")]
    pub(crate) fn expired_leases(&self, now: Instant) -> impl Iterator<Item = i64> {
        self.leases.by_deadline.iter().take_while(move |(at, _)| *at <= now).map(|(_, id)| *id)
    }

    /// Extends every lease after a leader change to at least the grace period or its granted TTL, whichever
    /// is less, because clients could not renew without a leader. A later deadline is kept, since renewals
    /// are replicated to all members.
    #[cfg(feature = "raft")]
    pub(crate) fn promote_leases(&mut self, now: Instant) {
        let leases = &mut self.leases;
        leases.by_deadline.clear();
        for (id, lease) in &mut leases.by_id {
            lease.deadline = lease.deadline.max(now + lease.ttl.min(LEADER_CHANGE_GRACE));
            leases.by_deadline.insert((lease.deadline, *id));
        }
    }
}
