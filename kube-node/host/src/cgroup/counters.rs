//! The counters that cAdvisor reports for a cgroup besides its [`CgroupUsage`](super::CgroupUsage), for cgroup v1 and v2.

use std::collections::BTreeMap;

use super::CgroupHierarchies;
use super::usage::{keyed_value, nested_value};

/// CPU throttling, memory and block I/O counters of a cgroup. Unreadable values are zero.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CgroupCounters {
    /// The number of CFS periods in which the cgroup ran (`nr_periods`).
    pub periods: u64,
    pub throttled_periods: u64,
    pub throttled_nanos: u64,
    /// The CFS quota per `period` in microseconds, or `None` if unlimited.
    pub quota: Option<u64>,
    pub period: u64,
    /// The cgroup's page cache in bytes. The `swap` field is also in bytes.
    pub cache: u64,
    pub swap: u64,
    /// The number of processes that the OOM killer has killed.
    pub oom_kills: u64,
    /// Block I/O counters, keyed by the device's `major:minor`.
    pub io: BTreeMap<String, BlockIoCounters>,
}

/// Read and write counters of one block device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BlockIoCounters {
    pub reads: u64,
    pub read_bytes: u64,
    pub writes: u64,
    pub written_bytes: u64,
}

impl CgroupHierarchies {
    /// Reads the cgroup's current counters.
    pub fn counters(&self, group: &str) -> CgroupCounters {
        let read = |controller: &str, file: &str| self.read_file(controller, group, file);
        if self.is_unified() { read_v2_counters(read) } else { read_v1_counters(read) }
    }
}

fn read_v1_counters(read: impl Fn(&str, &str) -> String) -> CgroupCounters {
    let cpu = read("cpu", "cpu.stat");
    let memory = read("memory", "memory.stat");
    let operations = read("blkio", "blkio.throttle.io_serviced_recursive");
    let bytes = read("blkio", "blkio.throttle.io_service_bytes_recursive");

    CgroupCounters {
        periods: keyed_value(&cpu, "nr_periods"),
        throttled_periods: keyed_value(&cpu, "nr_throttled"),
        throttled_nanos: keyed_value(&cpu, "throttled_time"),
        quota: read("cpu", "cpu.cfs_quota_us").trim().parse().ok(),
        period: read("cpu", "cpu.cfs_period_us").trim().parse().unwrap_or(0),
        cache: keyed_value(&memory, "total_cache"),
        swap: keyed_value(&memory, "total_swap"),
        oom_kills: keyed_value(&read("memory", "memory.oom_control"), "oom_kill"),
        io: parse_v1_io(&operations, &bytes),
    }
}

/// Parses the two `blkio` files, whose lines look like `8:0 Read 512`.
fn parse_v1_io(operations: &str, bytes: &str) -> BTreeMap<String, BlockIoCounters> {
    let mut devices = BTreeMap::new();
    for line in operations.lines() {
        // A device has several lines, and exactly one of them is for reads.
        let Some((device, _)) = line.split_once(" Read ") else { continue };

        let read_key = format!("{device} Read");
        let write_key = format!("{device} Write");
        let counters = BlockIoCounters {
            reads: keyed_value(operations, &read_key),
            read_bytes: keyed_value(bytes, &read_key),
            writes: keyed_value(operations, &write_key),
            written_bytes: keyed_value(bytes, &write_key),
        };
        devices.insert(device.to_owned(), counters);
    }
    devices
}

fn read_v2_counters(read: impl Fn(&str, &str) -> String) -> CgroupCounters {
    let cpu = read("cpu", "cpu.stat");
    let max = read("cpu", "cpu.max");
    let (quota, period) = max.trim().split_once(' ').unwrap_or_default();

    CgroupCounters {
        periods: keyed_value(&cpu, "nr_periods"),
        throttled_periods: keyed_value(&cpu, "nr_throttled"),
        throttled_nanos: keyed_value(&cpu, "throttled_usec").saturating_mul(1000),
        quota: quota.parse().ok(),
        period: period.parse().unwrap_or(0),
        cache: keyed_value(&read("memory", "memory.stat"), "file"),
        swap: read("memory", "memory.swap.current").trim().parse().unwrap_or(0),
        oom_kills: keyed_value(&read("memory", "memory.events"), "oom_kill"),
        io: read("io", "io.stat").lines().filter_map(parse_v2_io_line).collect(),
    }
}

/// Parses a line of `io.stat`, such as `8:0 rbytes=512 wbytes=8192 rios=1 wios=2`.
fn parse_v2_io_line(line: &str) -> Option<(String, BlockIoCounters)> {
    let (device, fields) = line.split_once(' ')?;
    let counters = BlockIoCounters {
        reads: nested_value(fields, "rios").unwrap_or(0),
        read_bytes: nested_value(fields, "rbytes").unwrap_or(0),
        writes: nested_value(fields, "wios").unwrap_or(0),
        written_bytes: nested_value(fields, "wbytes").unwrap_or(0),
    };
    Some((device.to_owned(), counters))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fake_reader<'a>(all: &'a [(&str, &str)]) -> impl Fn(&str, &str) -> String + 'a {
        |_, file| {
            all.iter().find(|(name, _)| *name == file).map(|(_, text)| (*text).to_owned()).unwrap_or_default()
        }
    }

    #[test]
    fn cgroup_v1_and_v2_yield_same_counters() {
        let io = [(
            "8:0".to_owned(),
            BlockIoCounters { reads: 1, read_bytes: 512, writes: 2, written_bytes: 8192 },
        )]
        .into();
        let expected = CgroupCounters {
            periods: 9,
            throttled_periods: 4,
            throttled_nanos: 7000,
            quota: Some(50_000),
            period: 100_000,
            cache: 70,
            swap: 30,
            oom_kills: 2,
            io,
        };
        let v1_files = [
            ("memory.oom_control", "oom_kill_disable 0\noom_kill 2\n"),
            ("cpu.stat", "nr_periods 9\nnr_throttled 4\nthrottled_time 7000\n"),
            ("cpu.cfs_quota_us", "50000\n"),
            ("cpu.cfs_period_us", "100000\n"),
            ("memory.stat", "cache 1\ntotal_cache 70\ntotal_swapcached 5\ntotal_swap 30\n"),
            ("blkio.throttle.io_serviced_recursive", "8:0 Read 1\n8:0 Write 2\n8:0 Total 3\nTotal 3\n"),
            ("blkio.throttle.io_service_bytes_recursive", "8:0 Read 512\n8:0 Write 8192\nTotal 8704\n"),
        ];
        let v2_files = [
            ("memory.events", "oom 1\noom_kill 2\n"),
            ("cpu.stat", "usage_usec 5\nnr_periods 9\nnr_throttled 4\nthrottled_usec 7\n"),
            ("cpu.max", "50000 100000\n"),
            ("memory.stat", "anon 1\nfile_mapped 2\nfile 70\n"),
            ("memory.swap.current", "30\n"),
            ("io.stat", "8:0 rbytes=512 wbytes=8192 rios=1 wios=2 dbytes=0 dios=0\n"),
        ];
        assert_eq!(
            [read_v1_counters(fake_reader(&v1_files)), read_v2_counters(fake_reader(&v2_files))],
            [expected.clone(), expected]
        );
        assert_eq!(read_v1_counters(fake_reader(&[("cpu.cfs_quota_us", "-1\n")])), CgroupCounters::default());
        assert_eq!(
            read_v2_counters(fake_reader(&[("cpu.max", "max 100000\n")])),
            CgroupCounters { period: 100_000, ..CgroupCounters::default() }
        );
    }
}
