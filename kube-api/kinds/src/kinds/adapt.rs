//! Adapts the built-in kinds of a table to a server's Kubernetes version and feature gates.

use std::sync::Arc;

use kube_api_schema::gates::{BehaviorGate, BehaviorGates};
use kube_api_values::names::NameRule;

use super::{Kind, Kinds, rules};

/// Returns the table with its built-in kinds as the version and the gates of `gates` define them. The caller chooses
/// its kinds before the store has said which version it is at, and those of another version would drop this one's
/// fields or accept unknown ones. A built-in kind that this version lacks is left out, and other kinds are kept.
pub fn adapt(kinds: Arc<Kinds>, gates: BehaviorGates) -> Arc<Kinds> {
    if kinds.iter().all(|kind| is_adapted(kind, gates)) {
        return kinds;
    }
    Arc::new(Kinds::new(kinds.iter().filter_map(|kind| adapt_kind(kind, gates))))
}

fn is_adapted(kind: &Kind, gates: BehaviorGates) -> bool {
    // The built-in kinds of a version are built with that version's default gates.
    let has_default_gates = gates == BehaviorGates::from(gates.level);
    original(kind).is_none() || (has_default_gates && kind.level() == gates.level)
}

/// Adapts one kind; `None` if it is a built-in kind that the version lacks.
fn adapt_kind(kind: &Arc<Kind>, gates: BehaviorGates) -> Option<Arc<Kind>> {
    let Some(original) = original(kind) else { return Some(Arc::clone(kind)) };
    let target = Kinds::at(gates.level).find(&kind.group, &kind.version, &kind.plural)?;

    // The caller's changes to a copy, such as its strategy or fewer verbs, are kept.
    let base = if Arc::ptr_eq(kind, original) { target } else { kind };
    Some(Arc::new(Kind {
        schema: target.schema.clone(),
        name_rule: name_rule(target, gates),
        rules: rules::for_kind(gates, &kind.group, &kind.kind),
        ..Kind::clone(base)
    }))
}

/// Returns the built-in kind that `kind` is, or is a copy of.
fn original(kind: &Kind) -> Option<&'static Arc<Kind>> {
    if !kind.schema.is_builtin() {
        return None;
    }

    let builtin = Kinds::at(kind.level()).find(&kind.group, &kind.version, &kind.plural)?;
    if Arc::ptr_eq(&builtin.rules, &kind.rules) { Some(builtin) } else { None }
}

fn name_rule(kind: &Kind, gates: BehaviorGates) -> NameRule {
    match (&*kind.group, &*kind.kind) {
        ("", "Service") if gates.is_enabled(BehaviorGate::RelaxedServiceNameValidation) => {
            NameRule::Dns1123Label
        }
        ("", "Service") => NameRule::Dns1035Label,
        _ => kind.name_rule,
    }
}
