//! The standard Prometheus `process_*` metrics, read from `/proc`.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

/// Collects the `process_*` metrics and `kubernetes_build_info`.
#[derive(Debug)]
pub(super) struct ProcessCollector(pub(super) kube_api_schema::Level);

/// Clock ticks per second (`USER_HZ`), the unit of process times in `/proc`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the process's CPU time and its start time since boot, both in seconds.
fn cpu_and_start_time() -> Option<(f64, f64)> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The command name may contain any character, including `)`.
    let (_, fields) = stat.rsplit_once(')')?;
    let fields: Vec<f64> = fields.split_whitespace().map(|field| field.parse().unwrap_or_default()).collect();
    let [user, system, started] = [fields.get(11)?, fields.get(12)?, fields.get(19)?];
    Some(((user + system) / TICKS_PER_SECOND, started / TICKS_PER_SECOND))
}

/// Reads the number that follows `name` on a line of a `/proc` file.
fn read_proc_number(path: &str, name: &str) -> Option<i64> {
    let text = std::fs::read_to_string(path).ok()?;
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> std::fmt::Result {
        let help = "A metric with a constant '1' value labeled by the version of the API that is served";
        let mut family = encoder.encode_descriptor("kubernetes_build_info", help, None, MetricType::Gauge)?;
        let minor = self.0.minor().to_string();
        let labels = [
            ("major", "1"),
            ("minor", minor.as_str()),
            ("git_version", self.0.version()),
            ("compiler", "rustc"),
        ];
        ConstGauge::new(1i64).encode(family.encode_family(&labels)?)?;
        if let Some((used, started)) = cpu_and_start_time() {
            let help = "Total user and system CPU time spent in seconds";
            let metric = encoder.encode_descriptor("process_cpu_seconds", help, None, MetricType::Counter)?;
            ConstCounter::new(used).encode(metric)?;
            if let Some(booted) = read_proc_number("/proc/stat", "btime") {
                #[expect(clippy::cast_precision_loss, reason = "seconds since 1970")]
                gauge(
                    &mut encoder,
                    "process_start_time_seconds",
                    "Start time of the process since unix epoch in seconds",
                    booted as f64 + started,
                )?;
            }
        }
        for (name, help, read) in [
            ("process_resident_memory_bytes", "Resident memory size in bytes", "VmRSS:"),
            ("process_virtual_memory_bytes", "Virtual memory size in bytes", "VmSize:"),
        ] {
            if let Some(kilobytes) = read_proc_number("/proc/self/status", read) {
                gauge(&mut encoder, name, help, kilobytes * 1024)?;
            }
        }
        if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
            let open = i64::try_from(open.count()).unwrap_or(i64::MAX);
            gauge(&mut encoder, "process_open_fds", "Number of open file descriptors", open)?;
        }
        if let Some(max_fds) = read_proc_number("/proc/self/limits", "Max open files") {
            gauge(&mut encoder, "process_max_fds", "Maximum number of open file descriptors", max_fds)?;
        }
        Ok(())
    }
}

fn gauge<N>(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: N) -> std::fmt::Result
where
    ConstGauge<N>: EncodeMetric,
{
    ConstGauge::new(value).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)
}
