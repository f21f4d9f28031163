//! What an object uses of what a quota limits.

use jiff::Timestamp;
use kube_api_schema::object::text;
use kube_api_values::quota;
use serde_json::Value;

use super::super::totals::Amounts;
use crate::quantity::Quantity;

/// Group and plural of a kind.
pub(super) type Name<'n> = (&'n str, &'n str);

/// Whether any quota counts objects of a kind.
pub(crate) fn is_counted((group, plural): Name<'_>) -> bool {
    !matches!((group, plural), ("", "events" | "bindings") | ("events.k8s.io", "events"))
}

/// Whether a name in a quota is about objects of a kind.
pub(super) fn is_about(kind: Name<'_>, name: &str) -> bool {
    quota::kind_of(name) == kind
}

/// What an object uses. A pod that its node does not give up is not held against anybody.
pub(super) fn usage((group, plural): Name<'_>, object: &Value, now: Timestamp) -> Amounts {
    let grace =
        object["metadata"]["deletionGracePeriodSeconds"].as_i64().filter(|_| (group, plural) == ("", "pods"));
    let until = text(object, "/metadata/deletionTimestamp").parse::<Timestamp>().ok().zip(grace);
    if until.is_some_and(|(until, grace)| now.as_second() > until.as_second().saturating_add(grace)) {
        return Amounts::from([(quota::count(group, plural), 1.into())]);
    }
    quota::usage(group, plural, object)
}

/// Adds to a sum, which is written as the first amount in it that is not zero.
pub(super) fn add(sums: &mut Amounts, name: String, more: Quantity) {
    let sum = sums.entry(name).or_insert(more.zero());
    *sum = if sum.nanos() == 0 { more } else { *sum + more };
}
