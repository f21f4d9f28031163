//! How the needs of a pod's containers add up, in whichever type they are counted.

/// What containers need: a number, or several resources.
pub trait Need: Default {
    /// Both at the same time.
    fn add(&mut self, other: &Self);
    /// One after the other: the larger of each resource.
    fn raise(&mut self, other: &Self);
}

impl Need for i64 {
    fn add(&mut self, other: &Self) {
        *self = self.saturating_add(*other);
    }

    fn raise(&mut self, other: &Self) {
        *self = (*self).max(*other);
    }
}

/// The most that a pod's containers need at any time. They are told in the order in which they start.
///
/// ```
/// let mut sum = kube_api_values::totals::Sum::<i64>::default();
/// sum.stays(&1); // a sidecar
/// sum.ends(5); // an init container beside it
/// sum.stays(&2);
/// assert_eq!(sum.total(), 6);
/// ```
#[derive(Debug, Default)]
pub struct Sum<T> {
    running: T,
    peak: T,
}

impl<T: Need> Sum<T> {
    /// An init container, which ends before the next one starts.
    pub fn ends(&mut self, mut need: T) {
        need.add(&self.running);
        self.peak.raise(&need);
    }

    /// A sidecar or an ordinary container.
    pub fn stays(&mut self, need: &T) {
        self.running.add(need);
    }

    /// See [`Sum`].
    pub fn total(mut self) -> T {
        self.running.raise(&self.peak);
        self.running
    }
}
