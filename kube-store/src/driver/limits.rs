//! Keeps a store within its quota and the limit of its history, which follow the memory, the disk and the Raft group.

use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use super::MvccDriverState;
use crate::config::MAX_DEFAULT_QUOTA_BYTES;
use crate::engine::DiskRoom;
use crate::mvcc::{BYTES_PER_KEY, LiveQuota, MAX_COMPACTION_STEP, MvccState};
use crate::{Config, QuotaStatus, Result, TxnRequest};

/// The member ID under which a store outside a Raft group records its quota.
pub(super) const STANDALONE: u64 = 0;

/// The limits in effect, in bytes.
#[derive(Debug)]
pub(super) struct Limits {
    /// Whether the quota leaves out the history.
    is_live: bool,
    /// This member's own quota.
    own_quota: u64,
    /// The name of the metadata record that holds `own_quota`.
    record: Bytes,
    /// The lowest quota in the Raft group.
    group_quota: AtomicU64,
    /// The current keys and values that the disk has room for.
    disk_quota: AtomicU64,
    history: AtomicU64,
}

impl Limits {
    pub(super) fn new(state: &MvccState, config: &Config, member: u64) -> Self {
        let mut limits = Self {
            is_live: config.history_limit() < config.quota(),
            own_quota: config.quota(),
            record: record_name(member),
            group_quota: AtomicU64::new(config.quota()),
            disk_quota: AtomicU64::new(u64::MAX),
            history: AtomicU64::new(config.history_limit()),
        };

        // Existing data gets room to grow, but never more than it had, or each restart of a full store would add some.
        // Without a record, it was written by a release with a fixed quota, or restored.
        if config.quota_bytes == 0 {
            let recorded = recorded_quota(state, member).or_else(|| recorded_quota(state, STANDALONE));
            let used = limits.usage(state, config).used;
            let needed = used.saturating_add(used / 2).min(recorded.unwrap_or(MAX_DEFAULT_QUOTA_BYTES));
            limits.own_quota = limits.own_quota.max(needed);
            limits.group_quota = AtomicU64::new(limits.own_quota);
        }
        limits
    }

    pub(super) fn history(&self) -> u64 {
        self.history.load(Ordering::Relaxed)
    }

    fn live_quota(&self, config: &Config) -> LiveQuota {
        let quota = self.group_quota.load(Ordering::Relaxed);
        LiveQuota {
            bytes: quota.min(self.disk_quota.load(Ordering::Relaxed)),
            keys: if config.quota_bytes == 0 { quota / BYTES_PER_KEY } else { u64::MAX },
        }
    }

    fn usage(&self, state: &MvccState, config: &Config) -> QuotaStatus {
        if self.is_live {
            return state.live_usage(self.live_quota(config));
        }
        QuotaStatus { used: state.bytes(), limit: self.group_quota.load(Ordering::Relaxed) }
    }
}

/// The name has no slash, which keeps the record out of backups.
fn record_name(member: u64) -> Bytes {
    format!("quota:{member:x}").into()
}

fn recorded_quota(state: &MvccState, member: u64) -> Option<u64> {
    let value = state.records().get(&record_name(member))?;
    Some(u64::from_be_bytes(*value.first_chunk()?))
}

impl MvccDriverState {
    /// Rejects puts that would exceed the quota.
    pub(super) fn check_space(&self, state: &MvccState, request: &TxnRequest) -> Result<()> {
        if self.limits.is_live {
            state.check_live_space(request, self.limits.live_quota(&self.config), &self.config)
        } else {
            state.check_total_space(request, self.limits.group_quota.load(Ordering::Relaxed), &self.config)
        }
    }

    /// Returns the quota for metadata records. A quota on the current keys and values does not cover them.
    pub(super) fn records_quota(&self) -> u64 {
        if self.limits.is_live { u64::MAX } else { self.limits.own_quota }
    }

    /// Returns the quota and its use, unless it is a configured number that covers the history, as etcd's is.
    pub(super) fn quota_status(&self, state: &MvccState) -> Option<QuotaStatus> {
        (self.limits.is_live || self.config.quota_bytes == 0).then(|| self.limits.usage(state, &self.config))
    }

    /// Lowers the limits to what the disk has room for, or raises them again.
    pub(super) fn set_disk_room(&self, room: DiskRoom) {
        if self.limits.is_live {
            self.limits.history.store(self.config.history_limit().min(room.history_bytes), Ordering::Relaxed);
            self.limits.disk_quota.store(room.live_bytes, Ordering::Relaxed);
        }
    }

    /// Does the work that a write to a store outside a Raft group makes necessary.
    pub(super) fn enforce_limits(&self, state: &mut MvccState) -> Result<()> {
        self.track_reserve(state);
        if let Some((name, value)) = self.due_quota_record(state) {
            state.write_records(vec![(name, Some(value))], u64::MAX)?;
        }

        let limit = self.limits.history();
        let budget = usize::from(MAX_COMPACTION_STEP) + 1;
        if state.history_bytes() > limit
            && state.sweep(budget)
            && let Some(revision) = state.compaction_for_size(limit)
        {
            let previous = state.compacted();
            state.compact(revision)?;
            self.watchers.lock().save_overtaken(state, previous, self.config.watch_batch_bytes);
            state.sweep(budget);
        }
        Ok(())
    }

    pub(super) fn track_reserve(&self, state: &mut MvccState) {
        state.track_reserve(self.limits.live_quota(&self.config).bytes);
    }

    /// Returns the name and value of the record of this member's quota, if that is outdated. Below half of the quota,
    /// neither the next start nor another member needs one.
    pub(super) fn due_quota_record(&self, state: &MvccState) -> Option<(Bytes, Bytes)> {
        let Limits { own_quota, record, .. } = &self.limits;
        let value = own_quota.to_be_bytes();
        let is_due = match state.records().get(record) {
            Some(recorded) => recorded.as_ref() != value,
            // The first test is cheap, and the second cannot hold without it.
            None => {
                state.bytes().max(state.keys() * BYTES_PER_KEY) > own_quota / 2
                    && self.quota_status(state).is_some_and(|quota| quota.used > quota.limit / 2)
            }
        };
        is_due.then(|| (record.clone(), Bytes::copy_from_slice(&value)))
    }

    /// Adopts the lowest quota that `members` have recorded, unless this member's is configured.
    #[cfg(feature = "raft")]
    pub(super) fn adopt_group_quota(&self, state: &MvccState, members: impl Iterator<Item = u64>) {
        if self.config.quota_bytes == 0 {
            let recorded = members.filter_map(|member| recorded_quota(state, member));
            self.limits.group_quota.store(recorded.fold(self.limits.own_quota, u64::min), Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests;
