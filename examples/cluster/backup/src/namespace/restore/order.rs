//! Orders the steps of a restore, and finds the objects that each one needs.

use std::collections::BTreeSet;

use super::kind::Kind;
use super::source::Source;

/// The longest chain of owners that is followed. The bound ends a cycle.
const MAX_DEPTH: usize = 16;

/// A step for the object with this index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Creates it without owners and paused, and gives a PVC its data.
    Create(usize),
    /// Writes its status, and ends the pause or the relaxation of its limits.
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

/// Returns the steps for the selected objects. Those that are created with `relaxed` limits are completed last.
pub(super) fn steps(source: &Source, selected: &[usize], relaxed: &BTreeSet<usize>) -> Vec<Step> {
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
            && !relaxed.contains(&index)
        {
            waiting[last].push(Step::Finish(index));
            has_later_owner[position] = true;
        }
    }

    let mut steps = Vec::new();
    for (position, &index) in order.iter().enumerate() {
        steps.push(Step::Create(index));
        if relaxed.contains(&index) {
            steps.append(&mut waiting[position]);
            continue;
        }

        // An operator sees a custom resource at once, so its status cannot wait for the dependents.
        if source.objects[index].kind.pause_field().is_some() {
            steps.append(&mut waiting[position]);
        }
        steps.push(Step::Activate(index));
        steps.append(&mut waiting[position]);

        if !has_later_owner[position] {
            steps.push(Step::Finish(index));
        }
    }

    for &index in relaxed {
        steps.extend([Step::Activate(index), Step::Finish(index)]);
    }
    steps
}

/// Returns, for each object, those without which its controller would start unrestricted, or on an empty or newly
/// generated replacement.
pub(super) fn prerequisites(source: &Source, selected: &[usize]) -> Vec<BTreeSet<usize>> {
    let mut required = vec![BTreeSet::new(); source.objects.len()];
    let claims = Vec::from_iter(source.of_kind(Kind::Claim));
    let policies =
        Vec::from_iter(source.objects.iter().enumerate().filter(|(_, saved)| saved.kind.is_policy()));

    // Any of these may be a custom resource's: an operator often creates PVCs without an owner, and the owners of an
    // unreadable object are unknown.
    let mut operator_state = Vec::new();
    for (index, saved) in source.objects.iter().enumerate() {
        if saved.kind == Kind::Claim || saved.unreadable.is_some() {
            operator_state.push(index);
        }
    }

    for index in creation_order(source, selected) {
        let saved = &source.objects[index];

        if saved.kind.starts_pods() {
            let earlier = policies.iter().filter(|(_, policy)| policy.kind < saved.kind);
            required[index].extend(earlier.map(|(index, _)| index));
        }
        if saved.kind == Kind::Custom {
            required[index].extend(&operator_state);
        } else if saved.mounts_claims() {
            let mounted = claims.iter().filter(|(_, claim)| saved.mounts(claim.name()));
            required[index].extend(mounted.map(|(index, _)| index));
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
    let mut ranks = Vec::from_iter(source.objects.iter().map(|saved| Rank { kind: saved.kind, height: 0 }));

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
