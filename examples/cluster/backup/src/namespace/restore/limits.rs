//! Relaxes ResourceQuotas and LimitRanges just enough for the saved objects, which may be older than their limits.
//!
//! They must be in force before any controller runs, so they cannot simply be created last. They get their saved spec
//! at the end of the restore.

use std::collections::BTreeSet;

use kube_api_values::quantity::Quantity;
use kube_api_values::quota::kind_of;
use serde_json::Value;

use super::kind::Kind;
use super::source::{Source, SourceObject, items_mut, set_field};

/// The demands of the saved objects that admission sees while the limits are in force.
pub(super) struct Demands<'a> {
    /// The group and plural of each resource that is created after a quota.
    counted: BTreeSet<(&'a str, &'a str)>,
    /// The sizes of the PVCs. Admission checks every update of one, such as that which gives it its owner.
    claim_sizes: BTreeSet<Quantity>,
}

impl<'a> Demands<'a> {
    pub(super) fn of(source: &'a Source) -> Self {
        let later = source.objects.iter().filter(|saved| saved.kind >= Kind::ResourceQuota);
        let counted = later.map(|saved| (saved.resource.group.as_str(), saved.resource.plural.as_str()));

        let claims = source.of_kind(Kind::Claim);
        let claim_sizes = claims.filter_map(|(_, claim)| storage(claim.at("/spec/resources/requests")));
        Self { counted: counted.collect(), claim_sizes: claim_sizes.collect() }
    }

    /// Returns the spec with which an object is created, if that is not its saved one.
    pub(super) fn relaxed_spec(&self, saved: &SourceObject) -> Option<Value> {
        let relax = match saved.kind {
            Kind::ResourceQuota => Self::remove_counts,
            Kind::LimitRange => Self::widen_claim_limits,
            _ => return None,
        };

        let mut spec = saved.at("/spec").clone();
        relax(self, &mut spec);
        (spec != *saved.at("/spec")).then_some(spec)
    }

    fn remove_counts(&self, quota: &mut Value) {
        if let Some(Value::Object(hard)) = quota.get_mut("hard") {
            hard.retain(|name, _| !self.counted.contains(&kind_of(name)));
        }
    }

    fn widen_claim_limits(&self, limit_range: &mut Value) {
        let Some(smallest) = self.claim_sizes.first() else { return };
        let largest = self.claim_sizes.last().unwrap_or(smallest);

        for limit in items_mut(limit_range, "/limits") {
            if limit["type"] != "PersistentVolumeClaim" {
                continue;
            }
            if storage(&limit["min"]).is_some_and(|min| min > *smallest) {
                set_field(limit, "/min", "storage", smallest.to_string().into());
            }
            if storage(&limit["max"]).is_some_and(|max| max < *largest) {
                set_field(limit, "/max", "storage", largest.to_string().into());
            }
        }
    }
}

fn storage(resources: &Value) -> Option<Quantity> {
    resources["storage"].as_str()?.parse().ok()
}
