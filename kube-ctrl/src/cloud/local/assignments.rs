//! The load balancer IPs that were assigned to Services.

use super::sharing::AddressUse;
use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

/// The last successful assignment to a Service.
#[derive(Debug)]
pub(super) struct Assignment {
    pub(super) address: IpAddr,
    /// The use for which the address was granted. A later edit of the Service does not displace the others.
    pub(super) granted: AddressUse,
}

/// Assignments by Service UID and by IP.
#[derive(Debug, Default)]
pub(super) struct Assignments {
    by_uid: HashMap<String, Assignment>,
    uids_by_address: HashMap<IpAddr, BTreeSet<String>>,
}

impl Assignments {
    pub(super) fn get(&self, uid: &str) -> Option<&Assignment> {
        self.by_uid.get(uid)
    }

    /// Returns the UIDs of the Services that were assigned an IP.
    pub(super) fn holders(&self, address: &IpAddr) -> impl Iterator<Item = &str> {
        self.uids_by_address.get(address).into_iter().flatten().map(String::as_str)
    }

    pub(super) fn insert(&mut self, uid: &str, assignment: Assignment) {
        self.remove(uid);
        self.uids_by_address.entry(assignment.address).or_default().insert(uid.to_owned());
        self.by_uid.insert(uid.to_owned(), assignment);
    }

    pub(super) fn remove(&mut self, uid: &str) {
        let Some(Assignment { address, .. }) = self.by_uid.remove(uid) else { return };
        let Some(uids) = self.uids_by_address.get_mut(&address) else { return };

        uids.remove(uid);
        if uids.is_empty() {
            self.uids_by_address.remove(&address);
        }
    }
}
