//! Which backups there are, when the next is due, and which have expired. Pure.

use std::fmt;
use std::str::FromStr;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

const TIME: &str = "%Y%m%dT%H%M%SZ";

/// Why a backup was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Reason {
    /// Somebody asked for it. It never expires.
    Manual,
    /// It was due.
    Scheduled,
    /// Another program was about to open the data.
    Upgrade,
    /// A member was about to become a whole cluster. It never expires.
    Recovery,
}

const REASONS: [(Reason, &str); 4] = [
    (Reason::Manual, "manual"),
    (Reason::Scheduled, "scheduled"),
    (Reason::Upgrade, "upgrade"),
    (Reason::Recovery, "recovery"),
];

/// The name of a backup's file: `REASON-NODE-TIME.tar.gz`, with `.age` if it is encrypted. Names sort by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Name {
    /// When it was taken, to the second.
    pub created: Timestamp,
    /// Why.
    pub reason: Reason,
    /// Where.
    pub node: String,
    /// Whether it is encrypted.
    pub encrypted: bool,
}

impl Name {
    /// The name for a backup.
    pub fn of(backup: &super::Backup, reason: Reason) -> Self {
        let created = Timestamp::from_second(backup.created.as_second()).unwrap_or(backup.created);
        Self { created, reason, node: backup.node.clone(), encrypted: !backup.recipients.is_empty() }
    }

    /// The backups in a folder, the oldest first; none if it cannot be read. Blocks.
    pub fn in_folder(folder: &std::path::Path) -> Vec<Self> {
        let files = folder.read_dir().into_iter().flatten().flatten();
        let mut names: Vec<Self> = files.filter_map(|file| file.file_name().to_str()?.parse().ok()).collect();
        names.sort();
        names
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reason = REASONS.iter().find(|(reason, _)| *reason == self.reason).map_or("", |(_, word)| word);
        let ending = if self.encrypted { ".age" } else { "" };
        write!(f, "{reason}-{}-{}.tar.gz{ending}", self.node, self.created.strftime(TIME))
    }
}

impl FromStr for Name {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let read = || {
            let plain = text.strip_suffix(".age");
            let (word, rest) = plain.unwrap_or(text).strip_suffix(".tar.gz")?.split_once('-')?;
            let (node, time) = rest.rsplit_once('-').filter(|(node, _)| !node.contains('/'))?;
            let created = TimeZone::UTC.to_timestamp(DateTime::strptime(TIME, time).ok()?).ok()?;
            let (reason, _) = REASONS.into_iter().find(|(_, known)| *known == word)?;
            Some(Self { created, reason, node: node.to_owned(), encrypted: plain.is_some() })
        };
        read().ok_or("not the name of a backup")
    }
}

/// When backups are taken, and how many are kept. Each node counts only its own, so that several can share a folder or bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Schedule {
    /// Between two scheduled backups; zero takes none. Default: 12 h.
    pub interval: SignedDuration,
    /// How many scheduled backups are kept, and how many of those before upgrades; 0 takes neither. Default: 5.
    pub retention: usize,
}

impl Default for Schedule {
    fn default() -> Self {
        Self { interval: SignedDuration::from_hours(12), retention: 5 }
    }
}

impl Schedule {
    /// Whether `node` has to take a scheduled backup. One from the future, left by a wrong clock, does not count.
    pub fn is_due(&self, names: &[Name], node: &str, now: Timestamp) -> bool {
        let is_recent =
            |name: &Name| (SignedDuration::ZERO..self.interval).contains(&now.duration_since(name.created));
        let has_one =
            names.iter().any(|name| name.reason == Reason::Scheduled && name.node == node && is_recent(name));
        self.interval.is_positive() && self.retention > 0 && !has_one
    }

    /// The backups that can be deleted now that `taken` exists. Those from its future count as the oldest.
    pub fn expired(&self, names: &[Name], taken: &Name) -> Vec<Name> {
        if !matches!(taken.reason, Reason::Scheduled | Reason::Upgrade) {
            return Vec::new();
        }
        let mut own: Vec<&Name> =
            names.iter().filter(|name| name.reason == taken.reason && name.node == taken.node).collect();
        own.sort_by_key(|name| (name.created <= taken.created, name.created));
        own.into_iter().rev().skip(self.retention.max(1)).cloned().collect()
    }
}
