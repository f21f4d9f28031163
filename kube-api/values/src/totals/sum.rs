//! Sums the resource requirements of a pod's containers, generic over the amount type.

/// A container's resource requirement: the amount of one resource, or the amounts of several.
///
/// ```
/// use kube_api_values::totals::{PodResourceTotal, ResourceRequirement};
///
/// #[derive(Debug, Default, PartialEq)]
/// struct Requests {
///     cpus: u32,
///     gpus: u32,
/// }
///
/// impl ResourceRequirement for Requests {
///     fn add(&mut self, other: &Self) {
///         self.cpus += other.cpus;
///         self.gpus += other.gpus;
///     }
///
///     fn raise(&mut self, other: &Self) {
///         self.cpus = self.cpus.max(other.cpus);
///         self.gpus = self.gpus.max(other.gpus);
///     }
/// }
///
/// let mut pod = PodResourceTotal::default();
/// pod.ends(Requests { cpus: 4, gpus: 0 }); // an init container
/// pod.stays(&Requests { cpus: 1, gpus: 2 });
/// assert_eq!(pod.total(), Requests { cpus: 4, gpus: 2 });
/// ```
pub trait ResourceRequirement: Default {
    /// Adds the requirement of a container that runs concurrently.
    fn add(&mut self, other: &Self);
    /// Takes the maximum of each resource, for containers that run sequentially.
    fn raise(&mut self, other: &Self);
}

impl ResourceRequirement for i64 {
    fn add(&mut self, other: &Self) {
        *self = self.saturating_add(*other);
    }

    fn raise(&mut self, other: &Self) {
        *self = (*self).max(*other);
    }
}

/// Accumulates the peak resource requirement of a pod's containers, which must be added in start order.
///
/// ```
/// let mut sum = kube_api_values::totals::PodResourceTotal::<i64>::default();
/// sum.stays(&1); // a sidecar
/// sum.ends(5); // an init container beside it
/// sum.stays(&2);
/// assert_eq!(sum.total(), 6);
/// ```
#[derive(Debug, Default)]
pub struct PodResourceTotal<T> {
    running: T,
    peak: T,
}

impl<T: ResourceRequirement> PodResourceTotal<T> {
    /// Adds an init container, which exits before the next one starts.
    pub fn ends(&mut self, mut need: T) {
        need.add(&self.running);
        self.peak.raise(&need);
    }

    /// Adds a sidecar or a regular container.
    pub fn stays(&mut self, need: &T) {
        self.running.add(need);
    }

    /// Returns the peak resource requirement of the containers added so far.
    pub fn total(mut self) -> T {
        self.running.raise(&self.peak);
        self.running
    }
}
