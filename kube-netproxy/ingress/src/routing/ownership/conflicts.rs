//! Builds the `HostConflict` Events for objects whose hosts are owned by others.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::ObjectReference;

use super::claim::SHARE_HOSTS_ANNOTATION;
use super::owners::NamespaceHostClaim;
use super::{HostClaim, HostClaimSource, HostOwners};
use crate::protocol::host::matching_host_keys;
use crate::resources::events::WarningEvent;

impl HostOwners {
    /// Returns each object that does not own all the hosts it claims or has an unusable alias, with the reason.
    pub(crate) fn conflicts(&self) -> Vec<(ObjectReference, WarningEvent)> {
        let narrower_owners = self.narrower_owners();
        let mut conflicts = self.alias_problems.clone();

        for claim in &self.claims {
            if let Some(message) = self.conflict_with_older(claim) {
                push_conflict(&mut conflicts, claim, message);
            }
            if let Some(narrower) = narrower_owners.get(claim.name.as_str())
                && let Some(message) = conflict_with_narrower(claim, narrower)
            {
                push_conflict(&mut conflicts, claim, message);
            }
        }
        conflicts
    }

    /// Maps each wildcard, and the catch-all host, to the owners of the more specific names below it, oldest first.
    fn narrower_owners(&self) -> HashMap<&str, Vec<&NamespaceHostClaim>> {
        let mut narrower = HashMap::<&str, Vec<&NamespaceHostClaim>>::new();
        for owner in self.claims.iter().filter_map(|claim| self.owner_of(&claim.name)) {
            for wider in matching_host_keys(&owner.claim.name).filter(|wider| *wider != owner.claim.name) {
                narrower.entry(wider).or_default().push(owner);
            }
        }
        narrower
    }

    /// Describes a claim's conflict with an older claim on the same name.
    fn conflict_with_older(&self, claim: &HostClaim) -> Option<String> {
        let owner = self.owner_of(&claim.name)?;

        // Ingresses without a host are merged across namespaces.
        let is_merged = claim.name.is_empty()
            && claim.claimant.api == HostClaimSource::Ingress
            && owner.claim.claimant.api == HostClaimSource::Ingress;
        if is_merged || owner.includes(claim) || owner.shares_with(claim) {
            return None;
        }

        Some(format!(
            "{}, which is older: its rules and certificate come first, unless it lists this namespace in \
             {SHARE_HOSTS_ANNOTATION}",
            describe_owner(owner)
        ))
    }
}

/// Adds an Event for the Ingress or Gateway of a claim, and another for its route.
fn push_conflict(conflicts: &mut Vec<(ObjectReference, WarningEvent)>, claim: &HostClaim, message: String) {
    let problem = WarningEvent::new("HostConflict", message);
    conflicts.push((claim.claimant.object.clone(), problem.clone()));
    if let Some(route) = claim.claimant.route() {
        conflicts.push((route.clone(), problem));
    }
}

/// Describes a wildcard or catch-all claim's conflict with more specific hosts. Names only the oldest such
/// host, so that the Event does not change with every new Ingress.
fn conflict_with_narrower(claim: &HostClaim, narrower: &[&NamespaceHostClaim]) -> Option<String> {
    let owner = narrower.iter().find(|owner| claim.matches(&owner.claim.name) && !owner.trusts(claim))?;
    let rules = match claim.name.as_str() {
        "" => "rules without a host".to_owned(),
        wildcard => format!("the rules for *{wildcard}"),
    };
    Some(format!("{}: {rules} do not apply to the hosts of other namespaces", describe_owner(owner)))
}

fn describe_owner(owner: &NamespaceHostClaim) -> String {
    let HostClaim { name, claimant, .. } = &owner.claim;
    let host = match name.as_str() {
        "" => "any host that no rule names".to_owned(),
        wildcard if wildcard.starts_with('.') => format!("host *{wildcard}"),
        exact => format!("host {exact}"),
    };
    let kind = match claimant.api {
        HostClaimSource::Ingress => "an Ingress",
        HostClaimSource::Gateway => "a Gateway",
    };
    format!("on the shared address, {host} belongs to {kind} in namespace {}", claimant.namespace)
}
