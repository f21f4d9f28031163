//! Node stats from `/proc`.

use jiff::Timestamp;
use kube_node_host::cgroup::Pressure;

use super::summary::{
    CpuMemoryStats, CpuStats, InterfaceStats, MemoryStats, NetworkStats, RlimitStats, SwapStats,
};

/// The kernel reports CPU time to user space in hundredths of a second (`USER_HZ`), whatever its internal
/// tick rate.
const TICK_NANOS: u64 = 10_000_000;
/// Name prefixes of host-internal network interfaces.
const INTERNAL_INTERFACES: [&str; 4] = ["lo", "veth", "docker", "nerdctl"];

/// The contents of the `/proc` files that node stats are parsed from.
#[derive(Debug, Clone, Default)]
pub(super) struct ProcFiles {
    pub(super) stat: String,
    pub(super) meminfo: String,
    pub(super) vmstat: String,
    pub(super) net_dev: String,
    pub(super) net_route: String,
    pub(super) loadavg: String,
    pub(super) pid_max: String,
    pub(super) pressure: Pressure,
}

impl ProcFiles {
    /// Reads the `/proc` files. An unreadable file is left empty.
    pub(super) fn read() -> Self {
        let read = |name: &str| std::fs::read_to_string(format!("/proc/{name}")).unwrap_or_default();
        Self {
            stat: read("stat"),
            meminfo: read("meminfo"),
            vmstat: read("vmstat"),
            net_dev: read("net/dev"),
            net_route: read("net/route"),
            loadavg: read("loadavg"),
            pid_max: read("sys/kernel/pid_max"),
            pressure: Pressure::of_host(),
        }
    }

    /// Returns the machine's boot time.
    pub(super) fn boot_time(&self) -> Timestamp {
        let second = field_value(&self.stat, "btime").and_then(|second| i64::try_from(second).ok());
        second.and_then(|second| Timestamp::from_second(second).ok()).unwrap_or_default()
    }

    pub(super) fn cpu_and_memory(&self, at: Timestamp) -> CpuMemoryStats {
        let mut stats =
            CpuMemoryStats { cpu: self.cpu(at), memory: self.memory(at), io: None, swap: self.swap(at) };
        stats.set_pressure(at, self.pressure);
        stats
    }

    fn meminfo_bytes(&self, name: &str) -> Option<u64> {
        field_value(&self.meminfo, name).map(|kib| kib * 1024)
    }

    fn swap(&self, at: Timestamp) -> Option<SwapStats> {
        let total = self.meminfo_bytes("SwapTotal:")?;
        let free = self.meminfo_bytes("SwapFree:")?;
        Some(SwapStats {
            time: at,
            swap_available_bytes: Some(free),
            swap_usage_bytes: total.saturating_sub(free),
        })
    }

    fn cpu(&self, at: Timestamp) -> Option<CpuStats> {
        let ticks: Vec<u64> =
            self.stat.lines().next()?.split_whitespace().skip(1).map_while(|n| n.parse().ok()).collect();
        // The columns are user, nice, system, idle, iowait, irq and softirq. Guest time is included in the
        // first two.
        let [user, nice, system, _, _, hard, soft, ..] = ticks[..] else { return None };
        let busy = user + nice + system + hard + soft;
        Some(CpuStats {
            time: at,
            usage_nano_cores: None,
            usage_core_nano_seconds: busy.saturating_mul(TICK_NANOS),
            psi: None,
        })
    }

    fn memory(&self, at: Timestamp) -> Option<MemoryStats> {
        let bytes = |name| self.meminfo_bytes(name);
        // The huge page pools count as neither used nor available.
        let total = bytes("MemTotal:")?.saturating_sub(bytes("Hugetlb:").unwrap_or(0));
        let used = total.saturating_sub(bytes("MemFree:")?);
        let working_set = used.saturating_sub(bytes("Inactive(file):").unwrap_or(0));
        Some(MemoryStats {
            time: at,
            available_bytes: Some(total.saturating_sub(working_set)),
            usage_bytes: Some(used),
            working_set_bytes: working_set,
            rss_bytes: bytes("AnonPages:"),
            page_faults: field_value(&self.vmstat, "pgfault"),
            major_page_faults: field_value(&self.vmstat, "pgmajfault"),
            psi: None,
        })
    }

    /// Returns the stats of the external interfaces. The main interface is the one with the default route.
    pub(super) fn network(&self, at: Timestamp) -> Option<NetworkStats> {
        let mut interfaces = parse_net_dev(&self.net_dev);
        interfaces
            .retain(|interface| !INTERNAL_INTERFACES.iter().any(|prefix| interface.name.starts_with(prefix)));

        let default = default_route_interface(&self.net_route);
        let main = interfaces.iter().find(|interface| Some(interface.name.as_str()) == default);
        let main = main.or(interfaces.first())?.clone();
        Some(NetworkStats { time: at, main, interfaces })
    }

    pub(super) fn rlimit(&self, at: Timestamp) -> Option<RlimitStats> {
        // The fourth column of `/proc/loadavg` counts tasks, as `RUNNABLE/TOTAL`.
        let (_runnable, total) = self.loadavg.split_whitespace().nth(3)?.split_once('/')?;
        Some(RlimitStats {
            time: at,
            maxpid: self.pid_max.trim().parse().ok()?,
            curproc: total.parse().ok()?,
        })
    }
}

/// Returns the first number on the line that starts with `name`.
fn field_value(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(char::is_whitespace))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// Parses interface counters in the format of `/proc/net/dev`.
pub(super) fn parse_net_dev(text: &str) -> Vec<InterfaceStats> {
    text.lines().filter_map(parse_interface).collect()
}

/// Parses a line of `/proc/net/dev`. Returns `None` for the header lines.
fn parse_interface(line: &str) -> Option<InterfaceStats> {
    const RECEIVE_COLUMNS: usize = 8;

    let (name, columns) = line.split_once(':')?;
    let columns: Vec<u64> = columns.split_whitespace().map_while(|column| column.parse().ok()).collect();
    let (receive, transmit) = columns.split_at_checked(RECEIVE_COLUMNS)?;
    let &[rx_bytes, rx_packets, rx_errors, rx_dropped] = receive.first_chunk::<4>()?;
    let &[tx_bytes, tx_packets, tx_errors, tx_dropped] = transmit.first_chunk::<4>()?;

    Some(InterfaceStats {
        name: name.trim().to_owned(),
        rx_bytes,
        rx_errors,
        tx_bytes,
        tx_errors,
        rx_packets,
        rx_dropped,
        tx_packets,
        tx_dropped,
    })
}

/// Returns the interface of the default route in the text of `/proc/net/route`.
fn default_route_interface(routes: &str) -> Option<&str> {
    for route in routes.lines() {
        let mut columns = route.split_whitespace();
        let interface = columns.next();
        let destination = columns.next();
        if destination == Some("00000000") {
            return interface;
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEVICES: &str = "\
Inter-|   Receive                                                |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed
    lo:     900     10    0    0    0     0          0         0      900      10    0    0    0     0       0          0
  eth1:       7       1    0    0    0     0          0         0        8       1    0    0    0     0       0          0
  eth0:     100       2    3    6    0     0          0         0      200       4    5    7    0     0       0          0";

    fn files() -> ProcFiles {
        ProcFiles {
            stat: "cpu  10 20 30 400 50 6 7 80 9 0\ncpu0 1 2 3\nbtime 1767225600\n".into(),
            meminfo: "MemTotal:  100 kB\nMemFree:  40 kB\nInactive(file):  10 kB\nAnonPages:  30 kB\n".into(),
            vmstat: "pgfault 70\npgmajfault 3\n".into(),
            net_dev: DEVICES.into(),
            net_route: "Iface\tDestination\tGateway\neth1\t000200C0\t0\neth0\t00000000\t010200C0\n".into(),
            loadavg: "0.1 0.2 0.3 1/265 4703\n".into(),
            pid_max: "32768\n".into(),
            pressure: Pressure::default(),
        }
    }

    #[test]
    fn node_stats_are_parsed_from_proc_files() {
        let files = files();
        let at = Timestamp::UNIX_EPOCH;
        assert_eq!(files.boot_time().to_string(), "2026-01-01T00:00:00Z");
        let used = files.cpu_and_memory(at);
        assert_eq!(used.cpu.unwrap().usage_core_nano_seconds, 730_000_000);
        let memory = used.memory.unwrap();
        assert_eq!((memory.working_set_bytes, memory.usage_bytes), (50 * 1024, Some(60 * 1024)));
        assert_eq!((memory.available_bytes, memory.rss_bytes), (Some(50 * 1024), Some(30 * 1024)));
        assert_eq!((memory.page_faults, memory.major_page_faults), (Some(70), Some(3)));
        let network = files.network(at).unwrap();
        let expected = InterfaceStats {
            name: "eth0".into(),
            rx_bytes: 100,
            rx_errors: 3,
            tx_bytes: 200,
            tx_errors: 5,
            rx_packets: 2,
            tx_packets: 4,
            rx_dropped: 6,
            tx_dropped: 7,
        };
        assert_eq!((network.main, network.interfaces.len()), (expected, 2));
        let processes = files.rlimit(at).unwrap();
        assert_eq!((processes.maxpid, processes.curproc), (32768, 265));
    }

    #[test]
    fn node_stats_have_swap_and_leave_out_huge_pages() {
        let mut files = files();
        files.meminfo.push_str("Hugetlb: 20 kB\nSwapTotal: 8 kB\nSwapFree: 6 kB\n");
        let used = files.cpu_and_memory(Timestamp::UNIX_EPOCH);
        let memory = used.memory.unwrap();
        let swap = used.swap.unwrap();
        assert_eq!((memory.working_set_bytes, memory.available_bytes), (30 * 1024, Some(50 * 1024)));
        assert_eq!((swap.swap_usage_bytes, swap.swap_available_bytes), (2048, Some(6144)));
    }

    #[test]
    fn node_stats_are_empty_when_proc_is_unreadable() {
        let files = ProcFiles::default();
        let at = Timestamp::UNIX_EPOCH;
        assert_eq!(files.cpu_and_memory(at), CpuMemoryStats::default());
        assert!(files.network(at).is_none() && files.rlimit(at).is_none());
    }
}
