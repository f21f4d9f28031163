//! What Linux says about this process, under the names that every client of Prometheus has for it.

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

/// See the module.
#[derive(Debug)]
pub(super) struct Process(pub(super) kube_api_schema::Level);

/// In a second, for whoever reads times of processes.
const TICKS: f64 = 100.0;

/// Processor time in seconds, and the moment of the start in ticks since that of the machine.
fn times() -> Option<(f64, f64)> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // The name of the program may contain anything.
    let (_, fields) = stat.rsplit_once(')')?;
    let fields: Vec<f64> = fields.split_whitespace().map(|field| field.parse().unwrap_or_default()).collect();
    let [user, system, started] = [fields.get(11)?, fields.get(12)?, fields.get(19)?];
    Some(((user + system) / TICKS, started / TICKS))
}

/// A line of a file in `/proc`, as a number.
fn line(path: &str, name: &str) -> Option<i64> {
    let text = std::fs::read_to_string(path).ok()?;
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

impl Collector for Process {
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
        if let Some((used, started)) = times() {
            let help = "Total user and system CPU time spent in seconds";
            let metric = encoder.encode_descriptor("process_cpu_seconds", help, None, MetricType::Counter)?;
            ConstCounter::new(used).encode(metric)?;
            if let Some(booted) = line("/proc/stat", "btime") {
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
            if let Some(kilobytes) = line("/proc/self/status", read) {
                gauge(&mut encoder, name, help, kilobytes * 1024)?;
            }
        }
        if let Ok(open) = std::fs::read_dir("/proc/self/fd") {
            let open = i64::try_from(open.count()).unwrap_or(i64::MAX);
            gauge(&mut encoder, "process_open_fds", "Number of open file descriptors", open)?;
        }
        if let Some(most) = line("/proc/self/limits", "Max open files") {
            gauge(&mut encoder, "process_max_fds", "Maximum number of open file descriptors", most)?;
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
