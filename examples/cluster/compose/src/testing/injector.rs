//! The injected faults of a test cluster.

use kube_api::kinds::Kinds;
use parking_lot::Mutex;

use super::faults::InvalidFault;
use super::{Fault, LoggedRequest};

#[derive(Debug)]
struct InjectedFault {
    fault: Fault,
    /// Whether the fault's resource is known to exist.
    is_known: bool,
}

/// The faults in the order of their injection. None is ever removed, so an index stays valid.
#[derive(Debug, Default)]
pub(super) struct FaultInjector(Mutex<Vec<InjectedFault>>);

impl FaultInjector {
    /// Adds a fault, or returns the reason why it can never match.
    pub(super) fn add(&self, fault: Fault, kinds: &Kinds) -> Result<(), InvalidFault> {
        let is_known = fault.validate(kinds)?;
        self.0.lock().push(InjectedFault { fault, is_known });
        Ok(())
    }

    /// Returns the number of failures that no request has triggered yet.
    pub(super) fn pending(&self) -> usize {
        self.0.lock().iter().fold(0, |sum, injected| sum.saturating_add(injected.fault.times))
    }

    /// Triggers the first fault that matches the request, and returns it with its index.
    pub(super) fn trigger(&self, request: &LoggedRequest) -> Option<(usize, Fault)> {
        let mut faults = self.0.lock();
        let (index, injected) =
            faults.iter_mut().enumerate().find(|(_, injected)| injected.fault.matches(request))?;
        injected.fault.times -= 1;
        injected.is_known = true;
        Some((index, injected.fault.clone()))
    }

    /// Reverts [`trigger`](Self::trigger).
    pub(super) fn restore(&self, index: usize) {
        if let Some(injected) = self.0.lock().get_mut(index) {
            injected.fault.times += 1;
        }
    }

    /// Returns the resources that faults name, but that are not served and were never requested.
    pub(super) fn unknown_resources(&self, kinds: &Kinds) -> Vec<String> {
        let faults = self.0.lock();
        let unknown =
            faults.iter().filter(|injected| !injected.is_known && injected.fault.validate(kinds) != Ok(true));
        unknown.filter_map(|injected| injected.fault.resource.clone()).collect()
    }
}
