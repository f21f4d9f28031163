//! Node stats from `/proc`.

use jiff::Timestamp;

use super::summary::{Cpu, Interface, Memory, Network, Processes, Used};

/// The kernel counts CPU time for others in hundredths of a second, whatever it has itself.
const TICK_NANOS: u64 = 10_000_000;
/// Interfaces that are no way to another machine.
const INNER: [&str; 4] = ["lo", "veth", "docker", "nerdctl"];

/// The texts of the files in `/proc` that are looked at.
#[derive(Debug, Clone, Default)]
pub(super) struct Files {
    pub(super) stat: String,
    pub(super) meminfo: String,
    pub(super) vmstat: String,
    pub(super) net_dev: String,
    pub(super) net_route: String,
    pub(super) loadavg: String,
    pub(super) pid_max: String,
}

impl Files {
    /// Reads them; what cannot be read stays empty.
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
        }
    }

    /// When the machine started.
    pub(super) fn start(&self) -> Timestamp {
        let second = number(&self.stat, "btime").and_then(|second| i64::try_from(second).ok());
        second.and_then(|second| Timestamp::from_second(second).ok()).unwrap_or_default()
    }

    pub(super) fn used(&self, at: Timestamp) -> Used {
        Used { cpu: self.cpu(at), memory: self.memory(at) }
    }

    fn cpu(&self, at: Timestamp) -> Option<Cpu> {
        let ticks: Vec<u64> =
            self.stat.lines().next()?.split_whitespace().skip(1).map_while(|n| n.parse().ok()).collect();
        // user, nice, system, idle, waiting for disks, interrupts of either kind; guests' time is in the first two.
        let [user, nice, system, _, _, hard, soft, ..] = ticks[..] else { return None };
        let busy = user + nice + system + hard + soft;
        Some(Cpu {
            time: at,
            usage_nano_cores: None,
            usage_core_nano_seconds: busy.saturating_mul(TICK_NANOS),
        })
    }

    fn memory(&self, at: Timestamp) -> Option<Memory> {
        let bytes = |name| number(&self.meminfo, name).map(|kib| kib * 1024);
        let (total, free) = (bytes("MemTotal:")?, bytes("MemFree:")?);
        let used = total.saturating_sub(free);
        let working_set = used.saturating_sub(bytes("Inactive(file):").unwrap_or(0));
        Some(Memory {
            time: at,
            available_bytes: Some(total.saturating_sub(working_set)),
            usage_bytes: Some(used),
            working_set_bytes: working_set,
            rss_bytes: bytes("AnonPages:"),
            page_faults: number(&self.vmstat, "pgfault"),
            major_page_faults: number(&self.vmstat, "pgmajfault"),
        })
    }

    /// The interfaces to other machines, the one with the default route before all.
    pub(super) fn network(&self, at: Timestamp) -> Option<Network> {
        let interfaces = interfaces(&self.net_dev);
        let outer = |interface: &Interface| !INNER.iter().any(|inner| interface.name.starts_with(inner));
        let interfaces: Vec<Interface> = interfaces.into_iter().filter(outer).collect();
        let mut routes =
            self.net_route.lines().map(|line| line.split_whitespace().take(2).collect::<Vec<_>>());
        let default = routes.find_map(|route| match route[..] {
            [name, "00000000"] => Some(name),
            _ => None,
        });
        let main = interfaces.iter().find(|interface| Some(interface.name.as_str()) == default);
        let main = main.or(interfaces.first())?.clone();
        Some(Network { time: at, main, interfaces })
    }

    pub(super) fn processes(&self, at: Timestamp) -> Option<Processes> {
        let running = self.loadavg.split_whitespace().nth(3)?.split_once('/')?.1.parse().ok()?;
        Some(Processes { time: at, maxpid: self.pid_max.trim().parse().ok()?, curproc: running })
    }
}

/// The first number after a name at the beginning of a line.
fn number(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(char::is_whitespace))?;
    rest.split_whitespace().next()?.parse().ok()
}

/// The interfaces in a text like `/proc/net/dev`.
pub(super) fn interfaces(text: &str) -> Vec<Interface> {
    let interface = |line: &str| {
        let (name, counts) = line.split_once(':')?;
        let counts: Vec<u64> = counts.split_whitespace().map_while(|n| n.parse().ok()).collect();
        let [
            rx_bytes,
            received,
            rx_errors,
            rx_dropped,
            _,
            _,
            _,
            _,
            tx_bytes,
            sent,
            tx_errors,
            tx_dropped,
            ..,
        ] = counts[..]
        else {
            return None;
        };
        let (packets, dropped) = ([received, sent], [rx_dropped, tx_dropped]);
        Some(Interface {
            name: name.trim().to_owned(),
            rx_bytes,
            rx_errors,
            tx_bytes,
            tx_errors,
            packets,
            dropped,
        })
    };
    text.lines().filter_map(interface).collect()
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

    fn files() -> Files {
        Files {
            stat: "cpu  10 20 30 400 50 6 7 80 9 0\ncpu0 1 2 3\nbtime 1767225600\n".into(),
            meminfo: "MemTotal:  100 kB\nMemFree:  40 kB\nInactive(file):  10 kB\nAnonPages:  30 kB\n".into(),
            vmstat: "pgfault 70\npgmajfault 3\n".into(),
            net_dev: DEVICES.into(),
            net_route: "Iface\tDestination\tGateway\neth1\t000200C0\t0\neth0\t00000000\t010200C0\n".into(),
            loadavg: "0.1 0.2 0.3 1/265 4703\n".into(),
            pid_max: "32768\n".into(),
        }
    }

    #[test]
    fn a_machine_is_read() {
        let (files, at) = (files(), Timestamp::UNIX_EPOCH);
        assert_eq!(files.start().to_string(), "2026-01-01T00:00:00Z");
        let used = files.used(at);
        assert_eq!(used.cpu.unwrap().usage_core_nano_seconds, 730_000_000);
        let memory = used.memory.unwrap();
        assert_eq!((memory.working_set_bytes, memory.usage_bytes), (50 * 1024, Some(60 * 1024)));
        assert_eq!((memory.available_bytes, memory.rss_bytes), (Some(50 * 1024), Some(30 * 1024)));
        assert_eq!((memory.page_faults, memory.major_page_faults), (Some(70), Some(3)));
        let network = files.network(at).unwrap();
        let expected = Interface {
            name: "eth0".into(),
            rx_bytes: 100,
            rx_errors: 3,
            tx_bytes: 200,
            tx_errors: 5,
            packets: [2, 4],
            dropped: [6, 7],
        };
        assert_eq!((network.main, network.interfaces.len()), (expected, 2));
        let processes = files.processes(at).unwrap();
        assert_eq!((processes.maxpid, processes.curproc), (32768, 265));
    }

    #[test]
    fn a_machine_that_cannot_be_read_has_nothing() {
        let (files, at) = (Files::default(), Timestamp::UNIX_EPOCH);
        assert_eq!(files.used(at), Used::default());
        assert!(files.network(at).is_none() && files.processes(at).is_none());
    }
}
