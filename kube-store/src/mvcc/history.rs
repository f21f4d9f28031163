//! The kept versions of one key.

use bytes::Bytes;

use super::version::Version;
use crate::{Packer, Revision};

/// All kept versions of one key. The latest is held in place, so that a key without history takes no second allocation.
#[derive(Debug)]
pub(crate) struct History {
    latest: Version,
    /// Rising by revision, all before `latest`.
    older: Vec<Version>,
}

impl History {
    pub(crate) fn new(latest: Version) -> Self {
        Self { latest, older: Vec::new() }
    }

    pub(crate) fn push(&mut self, version: Version) {
        self.older.push(std::mem::replace(&mut self.latest, version));
    }

    /// All versions, as they came.
    pub(crate) fn versions(&self) -> impl Iterator<Item = &Version> {
        self.older.iter().chain([&self.latest])
    }

    /// Revision of the oldest version.
    pub(crate) fn first_revision(&self) -> Revision {
        self.older.first().map_or(self.latest.revision, |version| version.revision)
    }

    /// The key as it is after the newest transaction, `None` when deleted.
    pub(crate) fn current(&self) -> Option<&Version> {
        Some(&self.latest).filter(|version| version.is_live())
    }

    /// The version that was the newest at `revision`, `None` when the key did not exist then.
    pub(crate) fn at(&self, revision: Revision) -> Option<&Version> {
        if self.latest.revision <= revision {
            return self.current();
        }
        let after = self.older.partition_point(|v| v.revision <= revision);
        self.older.get(after.checked_sub(1)?).filter(|version| version.is_live())
    }

    /// The version that an event made, after the one that it replaced.
    pub(super) fn change(&self, revision: Revision, sub: u32) -> Option<(Option<&Version>, &Version)> {
        let at = self.count_before(revision, sub);
        let version = self.older.get(at).unwrap_or(&self.latest);
        let prev = at.checked_sub(1).and_then(|at| self.older.get(at)).filter(|prev| prev.is_live());
        ((version.revision, version.sub) == (revision, sub)).then_some((prev, version))
    }

    /// Packs the version that an event made, or the next that is here.
    pub(super) fn pack(&mut self, key: &Bytes, revision: Revision, sub: u32, packer: &mut Packer) {
        let at = self.count_before(revision, sub);
        if at == self.older.len() {
            self.older.shrink_to_fit();
        }
        self.older.get_mut(at).unwrap_or(&mut self.latest).pack(key, packer);
    }

    fn count_before(&self, revision: Revision, sub: u32) -> usize {
        self.older.partition_point(|v| (v.revision, v.sub) < (revision, sub))
    }

    /// Drops what no read at or after `revision` can see, handing each dropped version to `dropped`; answers whether
    /// nothing is left. A delete exactly at `revision` stays until the next compaction, so that a watch from there still
    /// reports it after the store was opened again.
    pub(crate) fn compact(&mut self, revision: Revision, mut dropped: impl FnMut(&Version)) -> bool {
        let spent = |v: &Version| !v.is_live() && v.revision < revision;
        if self.latest.revision <= revision {
            // With its room: most keys are not changed again for long.
            std::mem::take(&mut self.older).iter().for_each(&mut dropped);
            let gone = spent(&self.latest);
            if gone {
                dropped(&self.latest);
            }
            return gone;
        }
        let seen = self.older.partition_point(|v| v.revision <= revision);
        let last_is_spent = seen.checked_sub(1).and_then(|i| self.older.get(i)).is_some_and(spent);
        let cut = if last_is_spent { seen } else { seen.saturating_sub(1) };
        self.older.drain(..cut).for_each(|v| dropped(&v));
        false
    }
}
