//! Reads the resource usage of all processes in the benchmark's PID namespace, except its own.

use std::collections::BTreeMap;

use crate::Failure;
use crate::node::cpu_ticks;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Counter {
    /// The CPU time, including that of exited threads and children.
    CpuMillis,
    /// Voluntary context switches: a thread has slept.
    WakeUps,
    /// Involuntary context switches, which depend on the host's other load.
    Preemptions,
    /// The bytes of the pages that were dirtied for a disk.
    WrittenBytes,
}

/// The value of each counter, by process or thread ID.
#[derive(Clone, Debug)]
pub(super) struct Counters(BTreeMap<(Counter, u32), u64>);

impl Counters {
    pub(super) fn read() -> Result<Self, Failure> {
        let mut values = BTreeMap::new();
        for pid in processes()? {
            values.insert((Counter::CpuMillis, pid), cpu_ticks(&read(pid, "stat")) * 10);
            values.insert((Counter::WrittenBytes, pid), field(&read(pid, "io"), "write_bytes"));

            for thread in ids_in(&format!("/proc/{pid}/task")).unwrap_or_default() {
                let status = read(pid, &format!("task/{thread}/status"));
                values.insert((Counter::WakeUps, thread), field(&status, "voluntary_ctxt_switches"));
                values.insert((Counter::Preemptions, thread), field(&status, "nonvoluntary_ctxt_switches"));
            }
        }
        Ok(Self(values))
    }

    /// Takes the newer values, and keeps the last ones of those that have exited.
    pub(super) fn update(&mut self, newer: Self) {
        for (key, value) in newer.0 {
            let last = self.0.entry(key).or_default();
            *last = value.max(*last);
        }
    }

    pub(super) fn increase_since(&self, before: &Self, counter: Counter) -> u64 {
        self.sum(counter).saturating_sub(before.sum(counter))
    }

    fn sum(&self, counter: Counter) -> u64 {
        self.0.iter().filter(|(key, _)| key.0 == counter).map(|(_, value)| value).sum()
    }
}

/// The proportional set size in MiB.
pub(super) struct Pss {
    pub(super) total: f64,
    /// The part that the kernel cannot reclaim without swap. The rest is mostly the programs' code.
    pub(super) anonymous: f64,
}

impl Pss {
    pub(super) fn read() -> Result<Self, Failure> {
        let rollups = Vec::from_iter(processes()?.into_iter().map(|pid| read(pid, "smaps_rollup")));
        let mib = |name| rollups.iter().map(|rollup| field(rollup, name)).sum::<u64>() as f64 / 1024.0;
        Ok(Self { total: mib("Pss"), anonymous: mib("Pss_Anon") })
    }
}

pub(super) fn processes() -> Result<Vec<u32>, Failure> {
    let own = [1, std::process::id()];
    Ok(ids_in("/proc")?.into_iter().filter(|pid| !own.contains(pid)).collect())
}

fn ids_in(dir: &str) -> std::io::Result<Vec<u32>> {
    let entries = std::fs::read_dir(dir)?.flatten();
    Ok(entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}

/// Returns nothing for a process that has exited.
fn read(pid: u32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

/// Returns the number in the line `NAME: NUMBER [UNIT]`, or zero.
fn field(text: &str, name: &str) -> u64 {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.and_then(|value| value.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn idle_field_matches_whole_name() {
        let rollup = "Pss_Anon:   12 kB\nPss:\t40 kB\n";
        assert_eq!(["Pss", "Pss_Anon", "Rss"].map(|name| field(rollup, name)), [40, 12, 0]);
    }

    #[test]
    fn idle_counters_include_new_and_exited_threads() {
        let wake_ups = |threads: &[(u32, u64)]| {
            Counters(threads.iter().map(|(id, count)| ((Counter::WakeUps, *id), *count)).collect())
        };
        let before = wake_ups(&[(1, 100), (2, 50)]);

        let mut after = before.clone();
        after.update(wake_ups(&[(1, 101), (2, 60)]));
        after.update(wake_ups(&[(1, 102), (2, 0), (3, 5)]));

        assert_eq!(after.increase_since(&before, Counter::WakeUps), 2 + 10 + 5);
        assert_eq!(after.increase_since(&before, Counter::CpuMillis), 0);
    }
}
