//! The injected faults of a test cluster.

use kube_api::kinds::Kinds;
use parking_lot::Mutex;

use super::faults::{InvalidFault, ResourceStatus};
use super::{Fault, LoggedRequest};

#[derive(Debug)]
struct InjectedFault {
    fault: Fault,
    resource: ResourceStatus,
}

/// The position of a fault in its [`FaultInjector`].
#[derive(Clone, Copy, Debug)]
pub(super) struct FaultId(usize);

/// The faults in the order of their injection. None is ever removed, so a [`FaultId`] stays valid.
#[derive(Debug, Default)]
pub(super) struct FaultInjector(Mutex<Vec<InjectedFault>>);

impl FaultInjector {
    /// Adds a fault, or returns the reason why it can never match.
    pub(super) fn add(&self, fault: Fault, kinds: &Kinds) -> Result<(), InvalidFault> {
        let resource = fault.validate(kinds)?;
        self.0.lock().push(InjectedFault { fault, resource });
        Ok(())
    }

    /// Returns the number of failures that no request has triggered yet.
    pub(super) fn pending(&self) -> usize {
        // The sum saturates, because a fault may be given `usize::MAX` times to make it permanent.
        self.0.lock().iter().map(|injected| injected.fault.times).fold(0, usize::saturating_add)
    }

    /// Triggers the first fault that matches the request, and returns it with its ID.
    pub(super) fn trigger(&self, request: &LoggedRequest) -> Option<(FaultId, Fault)> {
        let mut faults = self.0.lock();
        let index = faults.iter().position(|injected| injected.fault.matches(request))?;

        let injected = &mut faults[index];
        injected.fault.times -= 1;
        // A fault that has matched a request is not misspelled, even if no kind has its resource.
        injected.resource = ResourceStatus::Known;
        Some((FaultId(index), injected.fault.clone()))
    }

    /// Gives back the failure that [`trigger`](Self::trigger) has used up.
    pub(super) fn restore(&self, id: FaultId) {
        if let Some(injected) = self.0.lock().get_mut(id.0) {
            injected.fault.times += 1;
        }
    }

    /// Returns the resources that faults name, but that are not served and were never requested.
    pub(super) fn unknown_resources(&self, kinds: &Kinds) -> Vec<String> {
        let mut unknown = Vec::new();
        for injected in self.0.lock().iter() {
            // The fault is validated again, because a CRD may have added its resource since the injection.
            if injected.resource == ResourceStatus::Unknown
                && injected.fault.validate(kinds) != Ok(ResourceStatus::Known)
                && let Some(resource) = &injected.fault.resource
            {
                unknown.push(resource.clone());
            }
        }
        unknown
    }
}
