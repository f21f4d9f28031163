use std::path::{Path, PathBuf};

use crate::Failure;

/// The memory usage of one or more processes, in MiB.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct MemoryUsage {
    /// The resident set size, which counts shared pages in full.
    pub(super) rss: f64,
    /// The proportional set size, which counts a page shared by n processes as 1/n.
    pub(super) pss: f64,
}

impl MemoryUsage {
    /// Reads the memory usage of one process.
    pub(super) fn for_pid(pid: u32) -> Result<Self, Failure> {
        let path = format!("/proc/{pid}/smaps_rollup");
        parse(&std::fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?)
    }

    /// Returns the mean memory usage of the given processes.
    pub(super) fn mean(pids: &[u32]) -> Result<Self, Failure> {
        let all = pids.iter().map(|pid| Self::for_pid(*pid)).collect::<Result<Vec<_>, _>>()?;
        let count = all.len().max(1) as f64;
        let mean = |part: fn(&Self) -> f64| all.iter().map(part).sum::<f64>() / count;
        Ok(Self { rss: mean(|memory| memory.rss), pss: mean(|memory| memory.pss) })
    }
}

fn parse(rollup: &str) -> Result<MemoryUsage, Failure> {
    let field = |name: &str| {
        let value = rollup.lines().find_map(|line| line.strip_prefix(name))?;
        value.trim().strip_suffix(" kB")?.parse::<f64>().ok()
    };
    match (field("Rss:"), field("Pss:")) {
        (Some(rss), Some(pss)) => Ok(MemoryUsage { rss: rss / 1024.0, pss: pss / 1024.0 }),
        _ => Err("smaps_rollup has no Rss and Pss".into()),
    }
}

/// Returns the PIDs of processes started as `program` with a path argument under `dir`.
pub(super) fn processes(program: &str, dir: &Path) -> Result<Vec<u32>, Failure> {
    let pids = std::fs::read_dir("/proc")?.flatten();
    let pids = pids.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let is_match = |pid: &u32| {
        // Skip a process that has exited since `/proc` was listed.
        let arguments = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let mut arguments = arguments.split('\0');
        arguments.next() == Some(program)
            && arguments.any(|argument| PathBuf::from(argument).starts_with(dir))
    };
    Ok(pids.filter(is_match).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smaps_rollup_parses_rss_and_pss() {
        let text =
            "5581 7fff ---p 00000000 00:00 0  [rollup]\nRss:    2048 kB\nPss:    512 kB\nPss_Anon:  1 kB\n";
        assert_eq!(parse(text).ok(), Some(MemoryUsage { rss: 2.0, pss: 0.5 }));
        assert!(parse("Rss: 1 kB\n").is_err());
    }

    #[test]
    fn process_lookup_ignores_other_programs() {
        assert_eq!(processes("no such program", Path::new("/")).ok(), Some(Vec::new()));
    }
}
