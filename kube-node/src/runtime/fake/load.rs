//! Simulated CPU and memory usage of fake containers.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::{
    pod::quantity,
    seam::{ContainerConfig, SandboxConfig},
};

/// Pod annotations that set the usage of each container in the pod. The keys are those of KWOK, another node
/// simulator.
const CPU_ANNOTATION: &str = "kwok.x-k8s.io/usage-cpu";
const MEMORY_ANNOTATION: &str = "kwok.x-k8s.io/usage-memory";

/// The resource usage of a running fake container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct SimulatedUsage {
    /// CPU usage in millicores.
    pub(super) cpu_millis: u64,
    /// Memory usage in bytes.
    pub(super) memory: u64,
}

impl SimulatedUsage {
    /// The usage of a node without pods.
    pub(super) const IDLE: Self = Self { cpu_millis: 50, memory: 256 << 20 };

    /// Returns the usage set by the pod's annotations, or else a share of the container's CPU request and
    /// memory limit. The share is deterministic for a given namespace, pod and container name.
    pub(super) fn new(config: &ContainerConfig, pod: &SandboxConfig) -> Self {
        let annotation = |name| pod.annotations.get(name).map(|text| Quantity(text.clone()));
        let names = [&pod.pod.namespace, &pod.pod.name, &config.name];
        let seed = names.iter().flat_map(|name| name.bytes());
        let seed = seed.fold(0, |seed: u64, byte| seed.wrapping_mul(31).wrapping_add(byte.into()));
        let mut random = fastrand::Rng::with_seed(seed);
        let percent = random.u64(30..=70);
        let small = random.u64(1..=20);
        let resources = &config.linux.resources;
        // A container without a CPU request has the minimum of two cgroup CPU shares.
        let cpu = resources.cpu_shares.filter(|shares| *shares > 2).map(|shares| shares * 1000 / 1024);
        let limit = resources.memory_limit.and_then(|limit| u64::try_from(limit).ok());
        let amount = |value: i64| u64::try_from(value).unwrap_or(0);
        Self {
            cpu_millis: match annotation(CPU_ANNOTATION) {
                Some(annotation) => amount(quantity::millis(&annotation)),
                None => cpu.map_or(small, |cpu| (cpu * percent).div_ceil(100)),
            },
            memory: match annotation(MEMORY_ANNOTATION) {
                Some(annotation) => amount(quantity::value(&annotation)),
                None => limit.map_or((16 + small) << 20, |limit| limit / 100 * percent),
            },
        }
    }

    /// Returns the CPU time used between `since` and `now`, in nanoseconds.
    pub(super) fn cpu_nanos(self, since: Timestamp, now: Timestamp) -> u64 {
        let elapsed = u64::try_from(now.duration_since(since).as_nanos()).unwrap_or(0);
        (elapsed / 1000).saturating_mul(self.cpu_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn simulated_usage_comes_from_annotations_or_fraction_of_request() {
        let mut config = ContainerConfig::default();
        let mut pod = SandboxConfig::default();
        config.linux.resources.cpu_shares = Some(1024);
        config.linux.resources.memory_limit = Some(100 << 20);
        let load = SimulatedUsage::new(&config, &pod);
        assert!((300..=700).contains(&load.cpu_millis), "{load:?}");
        assert!((30 << 20..=70 << 20).contains(&load.memory), "{load:?}");
        assert_eq!(SimulatedUsage::new(&config, &pod), load);
        pod.annotations = [(CPU_ANNOTATION, "1500m"), (MEMORY_ANNOTATION, "1Gi")]
            .map(|(k, v)| (k.to_owned(), v.to_owned()))
            .into();
        let load = SimulatedUsage::new(&config, &pod);
        assert_eq!(load, SimulatedUsage { cpu_millis: 1500, memory: 1 << 30 });
        let at = |second| Timestamp::from_second(second).unwrap();
        assert_eq!(load.cpu_nanos(at(10), at(12)), 3_000_000_000);
        assert_eq!(load.cpu_nanos(at(12), at(10)), 0);
    }
}
