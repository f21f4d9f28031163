//! Simulated CPU and memory usage of fake containers.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::{
    pod::{
        quantity,
        resources::{MIN_CPU_SHARES, SHARES_PER_CPU},
    },
    seam::{ContainerConfig, SandboxConfig},
};

/// The least memory that a container without a limit uses.
const BASE_MEMORY_MIB: u64 = 16;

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
        let mut random = fastrand::Rng::with_seed(seed(&[&pod.pod.namespace, &pod.pod.name, &config.name]));
        let percent = random.u64(30..=70);
        // The usage of a container without a request or limit, in millicores and in mebibytes above the base.
        let baseline = random.u64(1..=20);

        let resources = &config.linux.resources;
        let cpu_millis = match resources.cpu_shares {
            // A container without a CPU request has the minimum of CPU shares.
            Some(shares) if shares > MIN_CPU_SHARES => {
                let request = shares * 1000 / SHARES_PER_CPU;
                (request * percent).div_ceil(100)
            }
            _ => baseline,
        };
        let memory = match resources.memory_limit.and_then(|limit| u64::try_from(limit).ok()) {
            Some(limit) => limit / 100 * percent,
            None => (BASE_MEMORY_MIB + baseline) << 20,
        };

        Self {
            cpu_millis: annotated_usage(pod, CPU_ANNOTATION, quantity::millis).unwrap_or(cpu_millis),
            memory: annotated_usage(pod, MEMORY_ANNOTATION, quantity::value).unwrap_or(memory),
        }
    }

    /// Returns the CPU time used between `since` and `now`, in nanoseconds.
    pub(super) fn cpu_nanos(self, since: Timestamp, now: Timestamp) -> u64 {
        let elapsed = u64::try_from(now.duration_since(since).as_nanos()).unwrap_or(0);
        (elapsed / 1000).saturating_mul(self.cpu_millis)
    }
}

/// Returns the amount in a pod's annotation. An invalid or negative one counts as 0.
fn annotated_usage(pod: &SandboxConfig, key: &str, parse: fn(&Quantity) -> i64) -> Option<u64> {
    let amount = Quantity(pod.annotations.get(key)?.clone());
    Some(u64::try_from(parse(&amount)).unwrap_or(0))
}

/// Hashes names into a seed that is the same in every run.
fn seed(names: &[&str]) -> u64 {
    let bytes = names.iter().flat_map(|name| name.bytes());
    bytes.fold(0, |hash: u64, byte| hash.wrapping_mul(31).wrapping_add(byte.into()))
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
