//! Orders the steps of a restore, and finds the objects that each one needs.

use std::collections::BTreeSet;

use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::kind::Kind;
use super::source::{Source, SourceObject, items};

/// The longest chain of owners that is followed. The bound ends a cycle.
const MAX_DEPTH: usize = 16;

/// A step for the object with this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Creates it without owners and paused, and gives a PVC its data.
    Create(usize),
    /// Writes its status, and ends the pause.
    Activate(usize),
    /// Gives it its owners and field managers, which marks it as finished.
    Finish(usize),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    kind: Kind,
    /// The length of the longest chain of dependents of the same rank.
    height: usize,
}

/// Returns the steps for the selected objects.
pub(super) fn steps(source: &Source, selected: &[usize]) -> Vec<Step> {
    let order = creation_order(source, selected);
    let mut positions = vec![None; source.objects.len()];
    for (position, &index) in order.iter().enumerate() {
        positions[index] = Some(position);
    }

    // An object is finished as soon as its last owner exists, and so before that owner's controller acts.
    let mut waiting = vec![Vec::new(); order.len()];
    let mut has_later_owner = vec![false; order.len()];
    for (position, &index) in order.iter().enumerate() {
        if let Some(last) = source.owners(index).filter_map(|owner| positions[owner]).max()
            && last > position
        {
            waiting[last].push(Step::Finish(index));
            has_later_owner[position] = true;
        }
    }

    let mut steps = Vec::new();
    for (position, &index) in order.iter().enumerate() {
        // An operator sees a custom resource at once, so its status cannot wait for the dependents.
        steps.push(Step::Create(index));
        if source.objects[index].kind.pause_field().is_some() {
            steps.append(&mut waiting[position]);
        }
        steps.push(Step::Activate(index));
        steps.append(&mut waiting[position]);

        if !has_later_owner[position] {
            steps.push(Step::Finish(index));
        }
    }
    steps
}

/// Returns, for each object, those without which its controller would start on an empty or newly generated
/// replacement.
pub(super) fn prerequisites(source: &Source, selected: &[usize]) -> Vec<BTreeSet<usize>> {
    let mut required = vec![BTreeSet::new(); source.objects.len()];

    for index in creation_order(source, selected) {
        let saved = &source.objects[index];

        // An operator often creates PVCs without an owner, so any of them may be a custom resource's.
        for (claim_index, claim) in source.of_kind(Kind::Claim) {
            if saved.kind == Kind::Custom || saved.mounts(claim.name()) {
                required[index].insert(claim_index);
            }
        }

        for owner in source.owners(index) {
            let owner_kind = source.objects[owner].kind;
            if owner_kind == Kind::Custom && saved.kind == Kind::Custom {
                // A dependent whose CRD is missing does not hold up its owner, but that dependent's Secret does.
                let inherited = required[index].clone();
                required[owner].extend(inherited);
            } else if owner_kind == Kind::Custom
                || (owner_kind.generates_dependents() && saved.kind == Kind::Claim)
            {
                required[owner].insert(index);
            }
        }
    }
    required
}

/// Sorts objects by kind, and moves an owner behind the dependents that its controller could generate.
fn creation_order(source: &Source, selected: &[usize]) -> Vec<usize> {
    let mut ranks = Vec::new();
    for saved in &source.objects {
        // Admission checks every update of a PVC, so such a LimitRange would keep it from getting its owner.
        let is_late = saved.kind == Kind::LimitRange && rejects_a_claim(saved, source);
        ranks.push(Rank { kind: if is_late { Kind::ResourceQuota } else { saved.kind }, height: 0 });
    }

    for _ in 0..MAX_DEPTH {
        for &index in selected {
            let behind = Rank { height: ranks[index].height + 1, ..ranks[index] };
            for owner in source.owners(index) {
                if source.objects[owner].kind.generates_dependents() {
                    ranks[owner] = ranks[owner].max(behind);
                }
            }
        }
    }

    let mut order = selected.to_vec();
    order.sort_by_key(|&index| (ranks[index], source.objects[index].name()));
    order
}

fn rejects_a_claim(limit_range: &SourceObject, source: &Source) -> bool {
    let limits = items(limit_range.at("/spec/limits"));
    let mut claim_limits = limits.iter().filter(|limit| limit["type"] == "PersistentVolumeClaim");

    claim_limits.any(|limit| {
        let mut sizes = source
            .of_kind(Kind::Claim)
            .filter_map(|(_, claim)| storage(claim.at("/spec/resources/requests")));
        sizes.any(|size| {
            storage(&limit["min"]).is_some_and(|min| size < min)
                || storage(&limit["max"]).is_some_and(|max| size > max)
        })
    })
}

fn storage(resources: &Value) -> Option<Quantity> {
    resources["storage"].as_str()?.parse().ok()
}
