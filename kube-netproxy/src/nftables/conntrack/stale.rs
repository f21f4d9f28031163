//! Determines which conntrack entries are stale after a change.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use crate::nftables::diff::{ServiceTable, ServiceTableChange};
use crate::{Backend, Destination, Family, Frontend, FrontendAction, FrontendKey, Protocol};

/// The UDP frontends that changed, with their new state (`None` if deleted).
pub(super) type ChangedFrontends = HashMap<FrontendKey, Option<Arc<Frontend>>>;

/// The UDP frontends that changed, and the endpoints removed from them.
#[derive(Debug, Default)]
pub(in crate::nftables) struct StaleConntrackEntries {
    pub(super) frontends: ChangedFrontends,
    pub(super) removed: Vec<RemovedEndpoint>,
    /// Whether stale entries may remain that only a dump of the conntrack table can find.
    pub(super) needs_sweep: bool,
}

/// An endpoint that was removed from a Service frontend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RemovedEndpoint {
    pub(super) service: FrontendKey,
    /// The endpoint's address. `None` matches any address, for a node port that had no endpoints.
    pub(super) address: Option<IpAddr>,
    pub(super) port: u16,
}

impl StaleConntrackEntries {
    /// Records the UDP Service ports that `changes` affects. If the nftables table's previous contents are
    /// unknown, requests a scan of the whole conntrack table.
    pub(in crate::nftables) fn record(
        &mut self,
        changes: &[ServiceTableChange],
        before: Option<&ServiceTable>,
    ) {
        for change in changes {
            let ServiceTableChange::Frontend(key, desired) = change else { continue };
            if key.protocol != Protocol::Udp {
                continue;
            }
            let current = desired.as_ref().map(|desired| desired.frontend.clone());
            match before {
                Some(table) => {
                    let removed = removed_endpoints(key, table.installed_frontend(key), current.as_deref());
                    self.removed.extend(removed);
                }
                None => self.needs_sweep = true,
            }
            self.frontends.insert(*key, current);
        }
    }
}

/// Returns the endpoints removed from a frontend. If it had none, packets went untranslated to the Service
/// address, which is returned instead.
fn removed_endpoints(
    key: &FrontendKey,
    before: Option<&Frontend>,
    current: Option<&Frontend>,
) -> Vec<RemovedEndpoint> {
    let old_endpoints = endpoints(before);
    let new_endpoints = endpoints(current);
    if !old_endpoints.is_empty() {
        let gone = old_endpoints.difference(&new_endpoints);
        return gone
            .map(|gone| RemovedEndpoint { service: *key, address: Some(gone.address), port: gone.port })
            .collect();
    }
    if current.is_none() {
        return Vec::new();
    }

    let address = match key.destination {
        Destination::Address(address) => Some(address),
        Destination::NodePort(_) => None,
    };
    vec![RemovedEndpoint { service: *key, address, port: key.port }]
}

fn endpoints(frontend: Option<&Frontend>) -> BTreeSet<Backend> {
    let Some(frontend) = frontend else { return BTreeSet::new() };
    let targets = std::iter::once(&frontend.target).chain(&frontend.local);
    targets.flat_map(FrontendAction::backends).copied().collect()
}

/// Whether `backend` is an endpoint of `frontend`. Called for every conntrack entry, so it does not allocate.
fn has_backend(frontend: &Frontend, backend: &Backend) -> bool {
    let mut targets = std::iter::once(&frontend.target).chain(&frontend.local);
    targets.any(|target| target.backends().binary_search(backend).is_ok())
}

/// Whether a conntrack entry points to a backend that its frontend no longer uses.
pub(super) fn is_stale(frontends: &ChangedFrontends, original: &Backend, reply: &Backend) -> bool {
    let address = FrontendKey {
        destination: Destination::Address(original.address),
        protocol: Protocol::Udp,
        port: original.port,
    };
    let node_port =
        FrontendKey { destination: Destination::NodePort(Family::of(original.address)), ..address };
    match frontends.get(&address).or_else(|| frontends.get(&node_port)) {
        Some(Some(frontend)) => !has_backend(frontend, reply),
        // The Service address was deleted, so only the conntrack entries that were DNATed are stale.
        Some(None) => original != reply,
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Masquerade;

    fn frontend(endpoints: &[&str]) -> Option<Frontend> {
        let backend = |address: &&str| Backend { address: address.parse().unwrap(), port: 53 };
        let backends: Vec<_> = endpoints.iter().map(backend).collect();
        let target = if backends.is_empty() {
            FrontendAction::Reject
        } else {
            FrontendAction::Balance(backends.into())
        };
        let service = "default/dns".into();
        let masquerade = Masquerade::Outside;
        Some(Frontend { service, target, local: None, affinity: None, masquerade })
    }

    #[test]
    fn conntrack_cleanup_targets_only_removed_endpoints() {
        let itself = "10.96.0.10";
        let key = |destination| FrontendKey { destination, protocol: Protocol::Udp, port: 53 };
        let service = key(Destination::Address(itself.parse().unwrap()));
        let addresses = |key: &FrontendKey, before: Option<Frontend>, current: Option<Frontend>| {
            let gone = removed_endpoints(key, before.as_ref(), current.as_ref());
            gone.iter().map(|endpoint| endpoint.address.map(|ip| ip.to_string())).collect::<Vec<_>>()
        };
        let named = |names: &[&str]| names.iter().map(|name| Some((*name).to_owned())).collect::<Vec<_>>();
        let a = frontend(&["10.0.0.1"]);
        let ab = frontend(&["10.0.0.1", "10.0.0.2"]);
        let none = frontend(&[]);
        for (before, current, expected) in [
            (&a, &ab, &[][..]),
            (&ab, &a, &["10.0.0.2"]),
            (&ab, &none, &["10.0.0.1", "10.0.0.2"]),
            (&ab, &None, &["10.0.0.1", "10.0.0.2"]),
            (&none, &a, &[itself]),
            (&None, &a, &[itself]),
            (&none, &None, &[]),
        ] {
            assert_eq!(
                addresses(&service, before.clone(), current.clone()),
                named(expected),
                "{before:?} {current:?}"
            );
        }
        let node_port = key(Destination::NodePort(Family::V4));
        assert_eq!(addresses(&node_port, None, a), [None], "whichever of the node's addresses it was");
    }
}
