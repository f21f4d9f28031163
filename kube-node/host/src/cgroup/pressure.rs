//! Pressure stall information (PSI) and swap usage of a cgroup.

use std::fs;
use std::path::Path;

use serde::Serialize;

use super::usage::{keyed_value, nested_value};
use super::{CgroupHierarchies, cgroup_dir};

/// The stalls for each resource. A value is missing if the kernel does not track it.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Pressure {
    pub cpu: Option<PsiStats>,
    pub memory: Option<PsiStats>,
    pub io: Option<PsiStats>,
}

/// The time in which all tasks (`full`), or at least one (`some`), waited for a resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct PsiStats {
    pub full: PsiData,
    pub some: PsiData,
}

/// The total time in microseconds, and its percentage of the last 10, 60 and 300 seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct PsiData {
    pub total: u64,
    pub avg10: f64,
    pub avg60: f64,
    pub avg300: f64,
}

/// The swap that a cgroup uses, and its limit if it has one, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SwapUsage {
    pub used: u64,
    pub limit: Option<u64>,
}

impl Pressure {
    /// Reads the pressure of the whole machine.
    pub fn of_host() -> Self {
        Self::read(Path::new("/proc/pressure"), "")
    }

    fn read(dir: &Path, suffix: &str) -> Self {
        Self {
            cpu: PsiStats::read(&dir.join(format!("cpu{suffix}"))),
            memory: PsiStats::read(&dir.join(format!("memory{suffix}"))),
            io: PsiStats::read(&dir.join(format!("io{suffix}"))),
        }
    }
}

impl PsiStats {
    /// Parses the content of a pressure file.
    pub fn parse(text: &str) -> Option<Self> {
        let some = PsiData::parse(text, "some")?;
        // Before Linux 5.13, the CPU's file has no `full` line.
        let full = PsiData::parse(text, "full").unwrap_or_default();
        Some(Self { full, some })
    }

    fn read(file: &Path) -> Option<Self> {
        Self::parse(&fs::read_to_string(file).ok()?)
    }
}

impl PsiData {
    /// Parses the line of a pressure file that starts with `kind`.
    fn parse(text: &str, kind: &str) -> Option<Self> {
        let fields = text.lines().find_map(|line| line.strip_prefix(kind))?;
        Some(Self {
            total: nested_value(fields, "total")?,
            avg10: nested_value(fields, "avg10")?,
            avg60: nested_value(fields, "avg60")?,
            avg300: nested_value(fields, "avg300")?,
        })
    }
}

impl CgroupHierarchies {
    /// Reads a cgroup's pressure from the v2 hierarchy, which tracks it on a hybrid host too.
    pub fn pressure(&self, group: &str) -> Pressure {
        self.v2_root().map(|root| Pressure::read(&cgroup_dir(root, group), ".pressure")).unwrap_or_default()
    }

    /// Reads a cgroup's swap usage. Returns `None` if the kernel does not account for swap.
    pub fn swap_usage(&self, group: &str) -> Option<SwapUsage> {
        if self.is_unified() {
            return Some(SwapUsage {
                used: self.read_number("memory", group, "memory.swap.current")?,
                limit: self.read_number("memory", group, "memory.swap.max"),
            });
        }

        let stat = self.read_file("memory", group, "memory.stat");
        if !stat.contains("total_swap ") {
            return None;
        }
        // Cgroup v1 has no limit on swap alone.
        Some(SwapUsage { used: keyed_value(&stat, "total_swap"), limit: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn psi_and_swap_are_read_from_cgroup_v2() {
        let dir = tempfile::tempdir().unwrap();
        let some = "some avg10=1.50 avg60=0.25 avg300=0.00 total=42\n";
        let both = format!("{some}full avg10=0.00 avg60=0.00 avg300=0.00 total=7\n");
        let files = [
            ("cpu.pressure", some),
            ("io.pressure", &both),
            ("memory.swap.current", "5\n"),
            ("memory.swap.max", "max\n"),
        ];
        for (name, text) in files {
            fs::write(dir.path().join(name), text).unwrap();
        }
        let all =
            CgroupHierarchies::parse(&format!("1 0 0:1 / {} rw - cgroup2 cgroup2 rw", dir.path().display()));
        let cpu = PsiStats {
            some: PsiData { total: 42, avg10: 1.5, avg60: 0.25, avg300: 0.0 },
            ..PsiStats::default()
        };
        let io = PsiStats { full: PsiData { total: 7, ..PsiData::default() }, ..cpu };
        assert_eq!(all.pressure("/"), Pressure { cpu: Some(cpu), memory: None, io: Some(io) });
        assert_eq!(
            [all.swap_usage("/"), all.swap_usage("/a")],
            [Some(SwapUsage { used: 5, limit: None }), None]
        );
    }
}
