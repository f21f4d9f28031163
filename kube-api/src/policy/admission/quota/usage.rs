//! Computes an object's usage of quota resources.

use jiff::Timestamp;
use kube_api_schema::object::text;
use kube_api_values::quantity::Quantity;
use kube_api_values::quota;
use serde_json::Value;

use super::super::totals::Amounts;

/// An API group and plural resource name.
pub(super) type GroupResource<'n> = (&'n str, &'n str);

/// Whether objects of a kind count toward quotas.
pub(crate) fn is_counted(kind: GroupResource<'_>) -> bool {
    !matches!(kind, ("", "events" | "bindings") | ("events.k8s.io", "events"))
}

/// Whether the quota resource `name` applies to objects of `kind`.
pub(super) fn applies_to_kind(kind: GroupResource<'_>, name: &str) -> bool {
    quota::kind_of(name) == kind
}

/// Returns an object's quota usage. A pod that is stuck terminating past its grace period counts only toward
/// the object count.
pub(super) fn usage(kind: GroupResource<'_>, object: &Value, now: Timestamp) -> Amounts {
    let (group, plural) = kind;
    if kind == ("", "pods") && is_past_grace_period(object, now) {
        return Amounts::from([(quota::count(group, plural), 1.into())]);
    }
    quota::usage(group, plural, object)
}

fn is_past_grace_period(pod: &Value, now: Timestamp) -> bool {
    let Some(grace_seconds) = pod["metadata"]["deletionGracePeriodSeconds"].as_i64() else { return false };
    let Ok(deletion) = text(pod, "/metadata/deletionTimestamp").parse::<Timestamp>() else { return false };
    now.as_second() > deletion.as_second().saturating_add(grace_seconds)
}

/// Adds a quantity to the total for a resource name. The total keeps the quantity format (binary or decimal)
/// of its first non-zero term.
pub(super) fn add_usage(sums: &mut Amounts, name: String, amount: Quantity) {
    let sum = sums.entry(name).or_insert(amount.zero());
    *sum = if sum.nanos() == 0 { amount } else { *sum + amount };
}
