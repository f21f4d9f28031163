//! Charges ResourceClaims to the quotas of extended resources.
//!
//! The devices of a DeviceClass with an `extendedResourceName` can be requested as that resource or through a
//! claim. Both count toward `requests.<resource>`, so that a claim is no way around the quota.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{DEVICE_CLASS_SUFFIX, usage};
use crate::json::items;
use crate::totals::{Amounts, add};

/// The prefix of the quota resource name that every DeviceClass has implicitly.
const IMPLICIT_PREFIX: &str = "requests.deviceclass.resource.kubernetes.io/";

/// Whether a quota resource name can refer to an extended resource.
pub fn may_be_extended_resource(name: &str) -> bool {
    name.starts_with("requests.") && name.contains('/')
}

/// Returns the owner reference to the pod for whose extended resources the scheduler has created this claim.
pub fn pod_of_extended_claim(claim: &Value) -> Option<&Value> {
    let metadata = &claim["metadata"];
    if metadata["annotations"]["resource.kubernetes.io/extended-resource-claim"] != "true" {
        return None;
    }

    let controller = items(&metadata["ownerReferences"]).iter().find(|owner| owner["controller"] == true);
    controller.filter(|owner| owner["apiVersion"] == "v1" && owner["kind"] == "Pod")
}

/// The pod for which the scheduler has created a claim.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct OwnerPod<'c> {
    name: &'c str,
    uid: &'c str,
}

impl<'c> OwnerPod<'c> {
    fn of(claim: &'c Value) -> Option<Self> {
        let reference = pod_of_extended_claim(claim)?;
        Some(Self { name: reference["name"].as_str()?, uid: reference["uid"].as_str()? })
    }
}

/// The two quota resource names to which the devices of a DeviceClass are charged.
#[derive(Debug)]
struct QuotaNames {
    /// The name from the class's `extendedResourceName`.
    explicit: String,
    /// The name from the class's own name.
    implicit: String,
}

/// The DeviceClasses that provide an extended resource, each with its quota resource names.
#[derive(Debug)]
pub struct ExtendedResourceClasses(BTreeMap<String, QuotaNames>);

impl ExtendedResourceClasses {
    /// Selects the classes that have an `extendedResourceName`.
    pub fn new<'c>(classes: impl IntoIterator<Item = &'c Value>) -> Self {
        let mut by_class = BTreeMap::new();
        for class in classes {
            let Some(name) = class["metadata"]["name"].as_str() else { continue };
            let Some(resource) = class["spec"]["extendedResourceName"].as_str() else { continue };
            let quota_names = QuotaNames {
                explicit: format!("requests.{resource}"),
                implicit: format!("{IMPLICIT_PREFIX}{name}"),
            };
            by_class.insert(name.to_owned(), quota_names);
        }
        Self(by_class)
    }

    /// Whether claims are charged to this quota resource name.
    pub fn charges(&self, name: &str) -> bool {
        self.0.values().any(|names| names.explicit == name || names.implicit == name)
    }

    /// Returns the usage of the claims of one namespace, in addition to that of its pods. `pod_named` looks up
    /// a pod. What a pod is charged for already is deducted, once, from the claims that were created for it.
    pub fn usage<'c>(
        &self,
        claims: impl IntoIterator<Item = &'c Value>,
        pod_named: impl Fn(&str) -> Option<Value>,
    ) -> Amounts {
        let mut by_pod: BTreeMap<Option<OwnerPod<'_>>, Amounts> = BTreeMap::new();
        for claim in claims {
            self.add_claim(claim, by_pod.entry(OwnerPod::of(claim)).or_default());
        }

        let mut total = Amounts::new();
        for (owner, mut amounts) in by_pod {
            // A later pod with the same name does not pay for the claims of an earlier one.
            if let Some(owner) = owner
                && let Some(pod) = pod_named(owner.name)
                && pod["metadata"]["uid"] == owner.uid
            {
                deduct(&mut amounts, &usage("", "pods", &pod));
            }
            add(&mut total, &amounts);
        }
        total
    }

    fn add_claim(&self, claim: &Value, total: &mut Amounts) {
        for (name, count) in usage("resource.k8s.io", "resourceclaims", claim) {
            let Some(class) = name.strip_suffix(DEVICE_CLASS_SUFFIX) else { continue };
            let Some(QuotaNames { explicit, implicit }) = self.0.get(class) else { continue };
            let charges = Amounts::from([(explicit.clone(), count), (implicit.clone(), count)]);
            add(total, &charges);
        }
    }
}

/// Subtracts each charged amount from the same resource, but not below zero.
fn deduct(amounts: &mut Amounts, charged: &Amounts) {
    for (name, charged) in charged {
        if let Some(amount) = amounts.get_mut(name) {
            *amount = amount.with_nanos(amount.nanos().saturating_sub(charged.nanos()).max(0));
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims_are_charged_except_for_what_their_pod_requests() {
        let gpu = json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": "a.b/gpu"}});
        let classes = ExtendedResourceClasses::new([&gpu, &json!({"metadata": {"name": "nic"}})]);
        let claim = |class: &str, owner_uid: Option<&str>| {
            let owner =
                json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": owner_uid, "controller": true});
            let annotations = json!({"resource.kubernetes.io/extended-resource-claim": "true"});
            json!({
                "metadata": owner_uid.map(|_| json!({"annotations": annotations, "ownerReferences": [owner]})),
                "spec": {"devices": {"requests": [{"exactly": {"deviceClassName": class, "count": 2}}]}},
            })
        };
        let pod = json!({"metadata": {"uid": "u"}, "spec": {"containers": [{"resources": {"requests": {"a.b/gpu": "2"}}}]}});
        let charged = |claims: &[Value]| {
            let usage = classes.usage(claims, |_| Some(pod.clone()));
            ["requests.a.b/gpu", "requests.deviceclass.resource.kubernetes.io/gpu"]
                .map(|name| usage.get(name).map_or(0, |amount| amount.value()))
        };
        assert_eq!(charged(&[claim("gpu", None), claim("nic", None)]), [2, 2]);
        assert_eq!(charged(&[claim("gpu", Some("u"))]), [0, 2]);
        assert_eq!(charged(&[claim("gpu", Some("u")), claim("gpu", Some("u"))]), [2, 4]);
        assert_eq!(charged(&[claim("gpu", Some("earlier pod"))]), [2, 2]);
        assert!(classes.charges("requests.a.b/gpu") && !classes.charges("requests.a.b/nic"));
    }
}
