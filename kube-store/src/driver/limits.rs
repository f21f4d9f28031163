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

/// The data that counts against the quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum QuotaScope {
    /// Only the current keys and values count, because the history has a limit of its own below the quota.
    Live,
    /// The history counts too, as in etcd.
    Total,
}

/// The limits in effect, in bytes.
#[derive(Debug)]
pub(super) struct Limits {
    scope: QuotaScope,
    /// This member's own quota.
    own_quota: AtomicU64,
    /// The name of the metadata record that holds `own_quota`.
    record: Bytes,
    /// A recorded quota below this is ignored: the data outgrew it before this start, as under a release without such
    /// records. Later growth does not raise it, or a burst of writes could lift the group's quota.
    min_enforced_quota: AtomicU64,
    /// The lowest quota in the Raft group.
    group_quota: AtomicU64,
    /// The current keys and values that the disk has room for.
    disk_quota: AtomicU64,
    history: AtomicU64,
}

impl Limits {
    pub(super) fn new(state: &MvccState, config: &Config, member: u64) -> Self {
        let limits = Self {
            scope: if config.history_limit() < config.quota() { QuotaScope::Live } else { QuotaScope::Total },
            own_quota: AtomicU64::new(config.quota()),
            record: record_name(member),
            min_enforced_quota: AtomicU64::new(0),
            group_quota: AtomicU64::new(config.quota()),
            disk_quota: AtomicU64::new(u64::MAX),
            history: AtomicU64::new(config.history_limit()),
        };
        limits.fit_quota_to_data(state, config, std::iter::once(STANDALONE));
        limits
    }

    /// Raises a default quota so that the existing data can still grow by half.
    fn fit_quota_to_data(&self, state: &MvccState, config: &Config, others: impl Iterator<Item = u64>) {
        if config.has_fixed_quota() {
            return;
        }
        self.min_enforced_quota.store(self.min_quota_for(state, config), Ordering::Relaxed);

        // The data never gets more room than it had, or each restart of a full store would add some. The records of
        // `others` count if this member has none. Data without any was restored, or written under a fixed quota by
        // an older release.
        let recorded = self.enforced_quota(state, &self.record).or_else(|| self.lowest_quota(state, others));
        let previous_quota = recorded.unwrap_or(MAX_DEFAULT_QUOTA_BYTES);

        let used = self.used(state);
        let with_headroom = used.saturating_add(used / 2);
        let quota = config.quota().max(with_headroom.min(previous_quota));
        self.own_quota.store(quota, Ordering::Relaxed);
        self.group_quota.store(quota, Ordering::Relaxed);
    }

    /// Returns the lowest quota under which the data could have been written.
    fn min_quota_for(&self, state: &MvccState, config: &Config) -> u64 {
        let reserve = match self.scope {
            QuotaScope::Live => config.live_reserve(),
            QuotaScope::Total => config.quota_reserve_bytes,
        };
        // A full store still accepts writes into its reserve, and deletion marks even beyond that.
        let tolerated_excess = reserve.saturating_mul(2);
        self.used(state).saturating_sub(tolerated_excess)
    }

    /// Returns the default quota that the data fills.
    fn used(&self, state: &MvccState) -> u64 {
        match self.scope {
            // A default quota also limits the number of keys.
            QuotaScope::Live => (state.bytes() - state.history_bytes()).max(state.keys() * BYTES_PER_KEY),
            QuotaScope::Total => state.bytes(),
        }
    }

    /// Returns the quota in a record, unless the data has outgrown it.
    fn enforced_quota(&self, state: &MvccState, record: &Bytes) -> Option<u64> {
        let quota = u64::from_be_bytes(*state.records().get(record)?.first_chunk()?);
        if quota < self.min_enforced_quota.load(Ordering::Relaxed) {
            return None;
        }
        Some(quota)
    }

    fn lowest_quota(&self, state: &MvccState, members: impl Iterator<Item = u64>) -> Option<u64> {
        members.filter_map(|member| self.enforced_quota(state, &record_name(member))).min()
    }

    fn own_quota(&self) -> u64 {
        self.own_quota.load(Ordering::Relaxed)
    }

    pub(super) fn history(&self) -> u64 {
        self.history.load(Ordering::Relaxed)
    }

    fn live_quota(&self, config: &Config) -> LiveQuota {
        let quota = self.group_quota.load(Ordering::Relaxed);
        LiveQuota {
            bytes: quota.min(self.disk_quota.load(Ordering::Relaxed)),
            keys: if config.has_fixed_quota() { u64::MAX } else { quota / BYTES_PER_KEY },
        }
    }

    fn usage(&self, state: &MvccState, config: &Config) -> QuotaStatus {
        if self.scope == QuotaScope::Live {
            return state.live_usage(self.live_quota(config));
        }
        QuotaStatus { used: state.bytes(), limit: self.group_quota.load(Ordering::Relaxed) }
    }
}

/// The name has no slash, which keeps the record out of backups.
fn record_name(member: u64) -> Bytes {
    format!("quota:{member:x}").into()
}

impl MvccDriverState {
    /// Rejects puts that would exceed the quota.
    pub(super) fn check_space(&self, state: &MvccState, request: &TxnRequest) -> Result<()> {
        if self.limits.scope == QuotaScope::Live {
            state.check_live_space(request, self.limits.live_quota(&self.config), &self.config)
        } else {
            state.check_total_space(request, self.limits.group_quota.load(Ordering::Relaxed), &self.config)
        }
    }

    /// Returns the quota for metadata records. A quota on the current keys and values does not cover them.
    pub(super) fn records_quota(&self) -> u64 {
        match self.limits.scope {
            QuotaScope::Live => u64::MAX,
            QuotaScope::Total => self.limits.own_quota(),
        }
    }

    /// Returns the quota and its use, unless it is a configured number that covers the history, as etcd's is.
    pub(super) fn quota_status(&self, state: &MvccState) -> Option<QuotaStatus> {
        if self.limits.scope == QuotaScope::Total && self.config.has_fixed_quota() {
            return None;
        }
        Some(self.limits.usage(state, &self.config))
    }

    /// Lowers the limits to what the disk has room for, or raises them again.
    pub(super) fn set_disk_room(&self, room: DiskRoom) {
        if self.limits.scope == QuotaScope::Live {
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
        if state.history_bytes() <= limit {
            return Ok(());
        }

        // The history that an earlier compaction has left to free may be all of the excess.
        let is_swept = state.sweep(budget);
        if is_swept && let Some(revision) = state.compaction_for_size(limit) {
            let previous = state.compacted();
            state.compact(revision)?;
            // Slow watchers get their events before the sweep frees them.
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
        let own_quota = self.limits.own_quota();
        let record = &self.limits.record;
        let value = own_quota.to_be_bytes();
        let is_due = match state.records().get(record) {
            Some(recorded) => recorded.as_ref() != value,
            // The first test is cheap, and the second cannot hold without it.
            None => {
                state.bytes().max(state.keys() * BYTES_PER_KEY) > own_quota / 2
                    && self.quota_status(state).is_some_and(|quota| quota.used > quota.limit / 2)
            }
        };
        if is_due { Some((record.clone(), Bytes::copy_from_slice(&value))) } else { None }
    }

    /// Adopts the lowest quota that `members` have recorded, unless this member's is configured.
    #[cfg(feature = "raft")]
    pub(super) fn adopt_group_quota(&self, state: &MvccState, members: impl Iterator<Item = u64>) {
        if self.config.has_fixed_quota() {
            return;
        }
        let limits = &self.limits;
        limits.min_enforced_quota.fetch_min(limits.min_quota_for(state, &self.config), Ordering::Relaxed);

        let lowest = limits.lowest_quota(state, members).unwrap_or(u64::MAX);
        limits.group_quota.store(lowest.min(limits.own_quota()), Ordering::Relaxed);
    }

    /// Chooses this member's quota again, now that it has the data of the group of `members`.
    #[cfg(feature = "raft")]
    pub(super) fn fit_quota_to_group(&self, state: &MvccState, members: impl Iterator<Item = u64> + Clone) {
        self.limits.fit_quota_to_data(state, &self.config, members.clone().chain([STANDALONE]));
        self.adopt_group_quota(state, members);
    }
}

#[cfg(test)]
mod tests;
