//! The events of the objects that lose a host.

use std::collections::HashMap;

use k8s_openapi::api::core::v1::ObjectReference;

use super::claim::SHARE_WITH;
use super::owners::Holder;
use super::{Api, Claim, Owners};
use crate::gateway::names;
use crate::problems::Problem;

impl Owners {
    /// Each object that does not own all that it names, with the reason.
    pub(crate) fn conflicts(&self) -> Vec<(ObjectReference, Problem)> {
        let mut covered = HashMap::<&str, Vec<&Holder>>::new();
        for owner in self.claims.iter().filter_map(|claim| self.owner_of(&claim.name)) {
            for wider in names(&owner.claim.name).filter(|wider| *wider != owner.claim.name) {
                covered.entry(wider).or_default().push(owner);
            }
        }
        let mut conflicts = Vec::new();
        for claim in &self.claims {
            let narrower = covered.get(claim.name.as_str()).map_or(&[][..], Vec::as_slice);
            for message in self.lost_to_older(claim).into_iter().chain(lost_to_narrower(claim, narrower)) {
                let problem = Problem::new("HostConflict", message);
                conflicts
                    .extend(claim.claimant.objects.iter().map(|object| (object.clone(), problem.clone())));
            }
        }
        conflicts
    }

    fn lost_to_older(&self, claim: &Claim) -> Option<String> {
        let owner = self.owner_of(&claim.name)?;
        let is_common =
            claim.name.is_empty() && [claim, &owner.claim].iter().all(|one| one.claimant.api == Api::Ingress);
        (!is_common && !owner.includes(claim) && !owner.shares_with(claim)).then(|| {
            format!(
                "{}, which is older: its rules and certificate come first, unless it lists this namespace in {SHARE_WITH}",
                ownership(owner)
            )
        })
    }
}

/// Names only the oldest such host, so that the event does not change with every new Ingress.
fn lost_to_narrower(claim: &Claim, narrower: &[&Holder]) -> Option<String> {
    let owner = narrower.iter().find(|owner| claim.matches(&owner.claim.name) && !owner.trusts(claim))?;
    let rules = match claim.name.as_str() {
        "" => "rules without a host".to_owned(),
        wildcard => format!("the rules for *{wildcard}"),
    };
    Some(format!("{}: {rules} do not apply to the hosts of other namespaces", ownership(owner)))
}

fn ownership(owner: &Holder) -> String {
    let Claim { name, claimant } = &owner.claim;
    let host = match name.as_str() {
        "" => "any host that no rule names".to_owned(),
        wildcard if wildcard.starts_with('.') => format!("host *{wildcard}"),
        exact => format!("host {exact}"),
    };
    let kind = match claimant.api {
        Api::Ingress => "an Ingress",
        Api::Gateway => "a Gateway",
    };
    format!("on the shared address, {host} belongs to {kind} in namespace {}", claimant.namespace)
}
