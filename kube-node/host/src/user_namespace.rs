//! The user namespace of this process, for a node that is rootless or runs in an unprivileged container.
//!
//! Root in a user namespace cannot create device nodes, write `trusted.` xattrs or attach device rules, and can
//! use only the IDs that are mapped.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::LazyLock;

static CURRENT: LazyLock<Option<UserNamespace>> =
    LazyLock::new(|| UserNamespace::read("/proc/self".as_ref()));

/// A user namespace other than the initial one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserNamespace {
    pub uids: IdMap,
    pub gids: IdMap,
    pub allows_setgroups: bool,
}

impl UserNamespace {
    /// Returns this process's user namespace. It is read once, so a forked child can ask without `/proc`.
    pub fn current() -> Option<&'static Self> {
        CURRENT.as_ref()
    }

    /// Reads the user namespace of the process with this `/proc` directory.
    pub fn read(process: &Path) -> Option<Self> {
        let read = |file| fs::read_to_string(process.join(file)).ok();
        let uids = IdMap::parse(&read("uid_map")?);
        let gids = IdMap::parse(&read("gid_map")?);
        let allows_setgroups = read("setgroups").is_none_or(|text| text.trim() != "deny");

        // The initial namespace maps every valid ID, which is all but `u32::MAX`.
        if uids.last() >= u32::MAX - 1 {
            return None;
        }
        Some(Self { uids, gids, allows_setgroups })
    }
}

/// The IDs that exist in a user namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdMap(Vec<Range<u32>>);

impl IdMap {
    /// Parses the content of `uid_map` or `gid_map`.
    pub fn parse(text: &str) -> Self {
        Self(text.lines().filter_map(Self::parse_line).collect())
    }

    /// Returns the IDs inside the namespace that one line maps.
    fn parse_line(line: &str) -> Option<Range<u32>> {
        let mut fields = line.split_whitespace();
        let first: u32 = fields.next()?.parse().ok()?;
        let _first_outside = fields.next()?;
        let count: u32 = fields.next()?.parse().ok()?;
        Some(first..first.saturating_add(count))
    }

    pub fn contains(&self, id: u32) -> bool {
        self.0.iter().any(|range| range.contains(&id))
    }

    /// Returns the highest ID.
    pub fn last(&self) -> u32 {
        self.0.iter().map(|range| range.end.saturating_sub(1)).max().unwrap_or(0)
    }
}

/// Whether this process runs in a user namespace other than the initial one.
pub fn is_nested() -> bool {
    UserNamespace::current().is_some()
}

/// Whether files and processes can have this user ID.
pub fn has_uid(id: u32) -> bool {
    UserNamespace::current().is_none_or(|namespace| namespace.uids.contains(id))
}

/// Whether files and processes can have this group ID.
pub fn has_gid(id: u32) -> bool {
    UserNamespace::current().is_none_or(|namespace| namespace.gids.contains(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(map: &str, setgroups: &str) -> Option<UserNamespace> {
        let dir = tempfile::tempdir().unwrap();
        for (file, text) in [("uid_map", map), ("gid_map", map), ("setgroups", setgroups)] {
            fs::write(dir.path().join(file), text).unwrap();
        }
        UserNamespace::read(dir.path())
    }

    #[test]
    fn user_namespace_is_read_from_id_maps() {
        assert_eq!(read("         0          0 4294967295\n", "allow\n"), None);
        let single = read("0 1000 1\n", "deny\n").unwrap();
        assert!(single.uids.contains(0) && !single.uids.contains(1) && !single.allows_setgroups);
        let many = read("0 1000 1\n1 100000 65536\n", "allow\n").unwrap();
        assert!(many.gids.contains(65536) && !many.gids.contains(65537) && many.allows_setgroups);
        assert_eq!((single.uids.last(), many.uids.last()), (0, 65536));
    }
}
