//! Backup file names, and the schedule and retention policy for backups.

use std::fmt;
use std::str::FromStr;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// The reason why a backup was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum BackupReason {
    /// A user requested the backup. Manual backups never expire.
    Manual,
    /// The backup schedule triggered the backup.
    Scheduled,
    /// The backup was taken before a different build of the binary opened the data.
    Upgrade,
    /// The backup was taken before quorum recovery made an etcd member a new single-member cluster. Recovery
    /// backups never expire.
    Recovery,
}

impl BackupReason {
    /// Returns the word with which a backup's file name begins.
    fn name(self) -> &'static str {
        match self {
            Self::Manual => "manual",
            Self::Scheduled => "scheduled",
            Self::Upgrade => "upgrade",
            Self::Recovery => "recovery",
        }
    }

    fn from_name(name: &str) -> Option<Self> {
        match name {
            "manual" => Some(Self::Manual),
            "scheduled" => Some(Self::Scheduled),
            "upgrade" => Some(Self::Upgrade),
            "recovery" => Some(Self::Recovery),
            _ => None,
        }
    }
}

/// A backup's file name: `REASON-NODE-TIME.tar.gz`, plus `.age` if the backup is encrypted. Names sort by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct BackupFileName {
    /// The time at which the backup was taken, truncated to seconds.
    pub created: Timestamp,
    /// The reason why the backup was taken.
    pub reason: BackupReason,
    /// The name of the node on which the backup was taken.
    pub node: String,
    /// Whether the backup is encrypted.
    pub encrypted: bool,
}

impl BackupFileName {
    /// Returns the file name for `backup`.
    pub fn of(backup: &super::Backup, reason: BackupReason) -> Self {
        let created = Timestamp::from_second(backup.created.as_second()).unwrap_or(backup.created);
        Self { created, reason, node: backup.node.clone(), encrypted: !backup.recipients.is_empty() }
    }

    /// Lists the backups in a directory, oldest first. Returns an empty list if the directory is unreadable.
    /// Performs blocking I/O.
    pub fn in_folder(dir: &std::path::Path) -> Vec<Self> {
        let Ok(files) = dir.read_dir() else { return Vec::new() };
        let mut names: Vec<Self> =
            files.flatten().filter_map(|file| Self::parse(file.file_name().to_str()?)).collect();
        names.sort();
        names
    }

    fn parse(text: &str) -> Option<Self> {
        let encrypted = text.ends_with(".age");
        let stem = text.trim_suffix(".age").strip_suffix(".tar.gz")?;

        // Only the node's name may contain hyphens.
        let (reason_name, rest) = stem.split_once('-')?;
        let (node, time) = rest.rsplit_once('-')?;
        if node.contains('/') {
            return None;
        }

        let time = DateTime::strptime(TIME_FORMAT, time).ok()?;
        let created = TimeZone::UTC.to_timestamp(time).ok()?;
        let reason = BackupReason::from_name(reason_name)?;
        Some(Self { created, reason, node: node.to_owned(), encrypted })
    }
}

impl fmt::Display for BackupFileName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = self.reason.name();
        let suffix = if self.encrypted { ".age" } else { "" };
        write!(f, "{reason}-{}-{}.tar.gz{suffix}", self.node, self.created.strftime(TIME_FORMAT))
    }
}

impl FromStr for BackupFileName {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text).ok_or("not the name of a backup")
    }
}

/// The backup interval and retention. Each node counts only its own backups, so several nodes can share a
/// directory or bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schedule {
    /// The interval between scheduled backups. Zero disables them. Default: 12 h.
    pub interval: SignedDuration,
    /// The number of scheduled backups to keep, and separately of pre-upgrade backups. 0 disables both. Default: 5.
    pub retention: usize,
}

impl Default for Schedule {
    fn default() -> Self {
        Self { interval: SignedDuration::from_hours(12), retention: 5 }
    }
}

impl Schedule {
    /// Returns whether a scheduled backup is due on `node`. Ignores backups dated in the future, which a
    /// wrong clock may leave.
    pub fn is_due(&self, names: &[BackupFileName], node: &str, now: Timestamp) -> bool {
        if !self.interval.is_positive() || self.retention == 0 {
            return false;
        }

        let recent_ages = SignedDuration::ZERO..self.interval;
        let has_recent = names
            .iter()
            .filter(|name| name.reason == BackupReason::Scheduled && name.node == node)
            .any(|name| recent_ages.contains(&now.duration_since(name.created)));
        !has_recent
    }

    /// Returns the backups that exceed the retention once `taken` exists. Backups dated after `taken` count
    /// as the oldest.
    pub fn expired(&self, names: &[BackupFileName], taken: &BackupFileName) -> Vec<BackupFileName> {
        if !matches!(taken.reason, BackupReason::Scheduled | BackupReason::Upgrade) {
            return Vec::new();
        }
        let mut own: Vec<&BackupFileName> =
            names.iter().filter(|name| name.reason == taken.reason && name.node == taken.node).collect();

        // `false` sorts first. Backups from a clock that was ahead must not displace the real latest ones.
        own.sort_by_key(|name| (name.created <= taken.created, name.created));
        // The backup that has just been taken stays even with a retention of zero.
        let kept = self.retention.max(1);
        own.into_iter().rev().skip(kept).cloned().collect()
    }
}
