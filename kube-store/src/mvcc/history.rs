//! The retained versions of one key.

use bytes::Bytes;

use super::version::StoredKeyVersion;
use crate::Revision;
use crate::packer::ValueCompressor;

/// All retained versions of one key. The latest is stored inline, so a key with one version needs no extra
/// allocation.
#[derive(Debug)]
pub(crate) struct KeyHistory {
    latest: StoredKeyVersion,
    /// The versions before `latest`, in ascending order of revision.
    older: Vec<StoredKeyVersion>,
}

impl KeyHistory {
    pub(crate) fn new(latest: StoredKeyVersion) -> Self {
        Self { latest, older: Vec::new() }
    }

    pub(crate) fn push(&mut self, version: StoredKeyVersion) {
        self.older.push(std::mem::replace(&mut self.latest, version));
    }

    pub(super) fn shrink_to_fit(&mut self) {
        self.older.shrink_to_fit();
    }

    /// Iterates over the latest version and the older ones from this revision and sub-revision on, oldest first.
    pub(super) fn versions_mut_from(
        &mut self,
        revision: Revision,
        sub: u32,
    ) -> impl Iterator<Item = &mut StoredKeyVersion> {
        let at = self.count_before(revision, sub);
        self.older.iter_mut().skip(at).chain([&mut self.latest])
    }

    /// Iterates over all versions, oldest first.
    pub(crate) fn versions(&self) -> impl Iterator<Item = &StoredKeyVersion> {
        self.older.iter().chain([&self.latest])
    }

    /// Returns the revision of the oldest version.
    pub(crate) fn first_revision(&self) -> Revision {
        self.older.first().map_or(self.latest.revision, |version| version.revision)
    }

    /// Returns the key's version at the head revision, or `None` if it is deleted.
    pub(crate) fn current(&self) -> Option<&StoredKeyVersion> {
        if self.latest.is_live() { Some(&self.latest) } else { None }
    }

    /// Returns the key's version at `revision`, or `None` if it did not exist then.
    pub(crate) fn at(&self, revision: Revision) -> Option<&StoredKeyVersion> {
        if self.latest.revision <= revision {
            return self.current();
        }
        let after = self.older.partition_point(|v| v.revision <= revision);
        self.older.get(after.checked_sub(1)?).filter(|version| version.is_live())
    }

    /// Returns the oldest version from this revision and sub-revision on, or else the latest.
    #[cfg(feature = "raft")]
    pub(super) fn version_from(&self, revision: Revision, sub: u32) -> &StoredKeyVersion {
        self.older.get(self.count_before(revision, sub)).unwrap_or(&self.latest)
    }

    /// Returns the previous live version, if any, and the version written at this revision and sub-revision.
    pub(super) fn version_with_prev(
        &self,
        revision: Revision,
        sub: u32,
    ) -> Option<(Option<&StoredKeyVersion>, &StoredKeyVersion)> {
        let at = self.count_before(revision, sub);
        let version = self.older.get(at).unwrap_or(&self.latest);
        if version.revision != revision || version.sub != sub {
            return None;
        }
        let prev = self.older[..at].last().filter(|prev| prev.is_live());
        Some((prev, version))
    }

    /// Compresses the version written at this revision and sub-revision, or the next retained one.
    pub(super) fn pack(&mut self, key: &Bytes, revision: Revision, sub: u32, packer: &mut ValueCompressor) {
        let at = self.count_before(revision, sub);
        if at == self.older.len() {
            self.older.shrink_to_fit();
        }
        self.older.get_mut(at).unwrap_or(&mut self.latest).pack(key, packer);
    }

    fn count_before(&self, revision: Revision, sub: u32) -> usize {
        self.older.partition_point(|v| (v.revision, v.sub) < (revision, sub))
    }

    /// Drops the versions that no read at or after `revision` can see, passing each to `dropped`. Returns
    /// whether none is left. A tombstone exactly at `revision` stays until the next compaction, so that a
    /// watch from there still reports it after a restart.
    pub(crate) fn compact(&mut self, revision: Revision, mut dropped: impl FnMut(&StoredKeyVersion)) -> bool {
        let is_obsolete = |version: &StoredKeyVersion| !version.is_live() && version.revision < revision;

        if self.latest.revision <= revision {
            // Free the vector's capacity too, because most keys are not changed again soon.
            for version in &std::mem::take(&mut self.older) {
                dropped(version);
            }
            let is_removed = is_obsolete(&self.latest);
            if is_removed {
                dropped(&self.latest);
            }
            return is_removed;
        }

        // A read at `revision` sees the last version up to there, so that one stays unless it is a tombstone.
        let mut cut = self.older.partition_point(|version| version.revision <= revision);
        if self.older[..cut].last().is_some_and(|version| !is_obsolete(version)) {
            cut -= 1;
        }
        for version in self.older.drain(..cut) {
            dropped(&version);
        }
        false
    }
}
