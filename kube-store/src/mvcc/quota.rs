//! Decides whether a transaction fits in the quota, or may use the reserve above it.

use std::collections::BTreeMap;

use super::MvccState;
use super::version::StoredKeyVersion;
use crate::{Config, Error, Op, PutRequest, QuotaStatus, Result, TxnRequest};

/// The part of a default quota that allows one key. However small an object is, caches and informers need about that
/// much for each copy.
pub(crate) const BYTES_PER_KEY: u64 = 2 << 10;
/// The size above which a write gives way to others under load. Heartbeats and most objects are smaller.
pub(crate) const LARGE_WRITE_BYTES: u64 = 32 << 10;
/// The growth of a value that may use the reserve of a quota that covers the history, and that of a mark for deletion.
const SMALL_GROWTH: u64 = 1 << 10;
/// The growth of a value that may use the reserve of a [`LiveQuota`]: enough for the first status of a pod.
const MAX_RESERVE_GROWTH: u64 = 16 << 10;
/// The allowance beyond the reserve for marks for deletion, for each key. An API server's mark takes about 80 bytes.
const MARK_BYTES_PER_KEY: u64 = 256;

/// A quota on the current keys and values.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LiveQuota {
    pub(crate) bytes: u64,
    pub(crate) keys: u64,
}

/// The reason why a put may use the reserve of a [`LiveQuota`], which decides how much of it the put gets.
#[derive(Debug, Clone, Copy)]
enum ReserveClaim {
    /// The key has one of [`Config::quota_reserve_prefixes`].
    ReservedPrefix,
    /// The put updates a key, and the new value is not marked for deletion.
    Update,
    /// The put marks a value for deletion, and adds little else.
    DeletionMark,
    /// Any other update whose new value is marked for deletion.
    UpdateDuringDeletion,
}

/// The net growth of the keys and values since they exceeded the quota, in bytes.
#[derive(Debug, Default)]
pub(super) struct ReserveUsage {
    total: i64,
    by_owner: BTreeMap<Vec<u8>, i64>,
}

impl ReserveUsage {
    pub(super) fn add(&mut self, key: &[u8], growth: i64) {
        self.total += growth;
        *self.by_owner.entry(owner(key).to_vec()).or_default() += growth;
    }

    fn of_owner(&self, key: &[u8]) -> i64 {
        self.by_owner.get(owner(key)).copied().unwrap_or(0)
    }
}

/// Returns the last but one part of a key, which is the namespace of a namespaced object.
fn owner(key: &[u8]) -> &[u8] {
    key.rsplit(|byte| *byte == b'/').nth(1).unwrap_or_default()
}

impl MvccState {
    /// Rejects puts that would exceed a quota that covers the history. Deletes are always allowed.
    pub(crate) fn check_total_space(&self, request: &TxnRequest, quota: u64, config: &Config) -> Result<()> {
        let growth = growth(request);
        let excess = self.bytes.saturating_add(growth).saturating_sub(quota);
        if growth == 0 || excess == 0 {
            return Ok(());
        }

        let may_use_reserve = excess <= config.quota_reserve_bytes
            && all_puts(request, &mut |put| has_reserve_prefix(put, config) || self.is_small_update(put));
        if may_use_reserve {
            return Ok(());
        }
        Err(Error::NoSpace { used: self.bytes, quota })
    }

    /// Whether a put replaces a value with one that is at most slightly larger.
    fn is_small_update(&self, put: &PutRequest) -> bool {
        self.at(&put.key, self.head).is_some_and(|old| cost(put) <= old.cost(&put.key) + SMALL_GROWTH)
    }

    /// Rejects puts that would exceed `quota`. Deletes, and puts that grow nothing, are always allowed.
    pub(crate) fn check_live_space(
        &self,
        request: &TxnRequest,
        quota: LiveQuota,
        config: &Config,
    ) -> Result<()> {
        let fits = |growth: u64| self.live_bytes.saturating_add(growth) <= quota.bytes;
        // Most writes are far from the quota, and are admitted without looking up their keys.
        if self.keys < quota.keys && fits(growth(request)) {
            return Ok(());
        }

        let mut total = 0;
        let is_allowed = all_puts(request, &mut |put| {
            let old = self.at(&put.key, self.head);
            let growth = cost(put).saturating_sub(old.map_or(0, |old| old.cost(&put.key)));
            total += growth;
            let has_room = fits(total) && (old.is_some() || self.keys < quota.keys);
            growth == 0 || has_room || self.fits_in_reserve(put, total, config)
        });
        if is_allowed {
            return Ok(());
        }
        let QuotaStatus { used, limit } = self.live_usage(quota);
        Err(Error::NoSpace { used, quota: limit })
    }

    /// Whether the reserve has room for a put with which its transaction adds `growth` bytes. No owner can take all of
    /// it, and each can still delete what it has.
    fn fits_in_reserve(&self, put: &PutRequest, growth: u64, config: &Config) -> bool {
        let reserve = config.live_reserve();
        let usage = self.reserve_usage.as_ref();
        let total = growth.saturating_add_signed(usage.map_or(0, |usage| usage.total));
        let owned = growth.saturating_add_signed(usage.map_or(0, |usage| usage.of_owner(&put.key)));

        let owner_share = match self.reserve_claim(put, growth, config) {
            None => return false,
            // The mark for deletion itself, which is how space is freed, has an allowance of its own.
            Some(ReserveClaim::DeletionMark) => return total <= reserve + self.keys * MARK_BYTES_PER_KEY,
            Some(ReserveClaim::Update) => reserve / 4,
            // These have room left after ordinary updates have used up the owner's smaller share.
            Some(ReserveClaim::ReservedPrefix | ReserveClaim::UpdateDuringDeletion) => reserve / 2,
        };
        total <= reserve && owned <= owner_share
    }

    /// Returns the reason why a put may use the reserve, if it has one.
    fn reserve_claim(&self, put: &PutRequest, growth: u64, config: &Config) -> Option<ReserveClaim> {
        if has_reserve_prefix(put, config) {
            return Some(ReserveClaim::ReservedPrefix);
        }

        // Other keys can only be updated, and only by a little.
        let old = self.at(&put.key, self.head)?;
        if growth > MAX_RESERVE_GROWTH {
            return None;
        }

        let is_marked = config.is_marked_for_deletion;
        if !is_marked(&put.value) {
            return Some(ReserveClaim::Update);
        }
        let only_adds_mark = growth <= SMALL_GROWTH && !is_marked(&old.value());
        Some(if only_adds_mark { ReserveClaim::DeletionMark } else { ReserveClaim::UpdateDuringDeletion })
    }

    /// Starts counting who uses the reserve once the store exceeds `quota`, and stops once it is below it again.
    pub(crate) fn track_reserve(&mut self, quota: u64) {
        if self.live_bytes <= quota {
            self.reserve_usage = None;
        } else if self.reserve_usage.is_none() {
            self.reserve_usage = Some(ReserveUsage::default());
        }
    }

    /// Returns the use of `quota` in bytes. If the keys are closer to their limit, it shows their share instead.
    pub(crate) fn live_usage(&self, quota: LiveQuota) -> QuotaStatus {
        let for_keys = self.keys.saturating_mul(quota.bytes / quota.keys.max(1));
        QuotaStatus { used: self.live_bytes.max(for_keys), limit: quota.bytes }
    }
}

/// Returns the bytes that the puts add to the history, for the larger of the two branches.
pub(crate) fn growth(request: &TxnRequest) -> u64 {
    branch_growth(&request.success).max(branch_growth(&request.failure))
}

fn branch_growth(ops: &[Op]) -> u64 {
    let mut total: u64 = 0;
    for op in ops {
        match op {
            Op::Put(put) => total = total.saturating_add(cost(put)),
            Op::Txn(txn) => total = total.saturating_add(growth(txn)),
            Op::Range(_) | Op::Delete(_) => {}
        }
    }
    total
}

fn cost(put: &PutRequest) -> u64 {
    StoredKeyVersion::cost_of(put.key.len() + put.value.len())
}

/// Whether `holds` is true of every put, in both branches and in nested transactions.
fn all_puts(request: &TxnRequest, holds: &mut dyn FnMut(&PutRequest) -> bool) -> bool {
    request.success.iter().chain(&request.failure).all(|op| match op {
        Op::Put(put) => holds(put),
        Op::Txn(txn) => all_puts(txn, holds),
        Op::Range(_) | Op::Delete(_) => true,
    })
}

fn has_reserve_prefix(put: &PutRequest, config: &Config) -> bool {
    config.quota_reserve_prefixes.iter().any(|prefix| put.key.starts_with(prefix.as_bytes()))
}
