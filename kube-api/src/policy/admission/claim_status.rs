//! Fine-grained authorization of ResourceClaim status updates, from 1.36 on: a driver may neither allocate a
//! claim nor write another driver's device status.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::Level;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

use super::{Admission, Review};
use crate::policy::auth::{Authorizer, Request, associated_node};

const GROUP: &str = "resource.k8s.io";

/// Authorizes ResourceClaim status changes. Upstream does this in validation, so the plugin cannot be disabled.
#[derive(Debug)]
pub(super) struct ClaimStatusRights(pub(super) Arc<dyn Authorizer>);

#[async_trait]
impl Admission for ClaimStatusRights {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.is_status(GROUP, "resourceclaims") && review.kind.level() >= Level::V1_36
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some((new, old)) = object.zip(old) else { return Ok(()) };
        let changes_binding = ["/status/allocation", "/status/reservedFor"]
            .iter()
            .any(|pointer| new.at(pointer) != old.at(pointer));
        if changes_binding && let Some(denial) = self.denial(review, &[""], "binding", ("", "")).await {
            let detail = format!(
                "changing status.allocation or status.reservedFor requires resource=\"resourceclaims/binding\", verb=\"update\" permission: {denial}"
            );
            return Err(review.invalid(FieldError::forbidden("status.allocation", detail)));
        }
        let is_local = associated_node(review.user).is_some_and(|node| is_allocated_on_node(new, node));
        let prefixes = &["associated-node:", "arbitrary-node:"][usize::from(!is_local)..];
        for driver in changed_drivers(new, old) {
            if let Some(denial) = self.denial(review, prefixes, "driver", (review.namespace, driver)).await {
                let verbs = prefixes.join("update ");
                let detail = format!(
                    "changing status.devices requires resource=\"resourceclaims/driver\", verb=\"[{verbs}update]\" permission: {denial}"
                );
                return Err(review.invalid(FieldError::forbidden("status.devices", detail)));
            }
        }
        Ok(())
    }
}

impl ClaimStatusRights {
    /// Returns the first denial, unless the user may `update` or `patch` the subresource. Either verb is enough,
    /// because admission cannot tell the two apart and they are equally powerful.
    async fn denial(
        &self,
        review: &Review<'_>,
        prefixes: &[&str],
        subresource: &str,
        (namespace, name): (&str, &str),
    ) -> Option<Error> {
        let mut first = None;
        for prefix in prefixes {
            for verb in ["update", "patch"].map(|verb| format!("{prefix}{verb}")) {
                let resource = [GROUP, "resourceclaims", subresource];
                let request = Request::of_resource(review.user, &verb, resource, namespace, name);
                let decision = self.0.authorize(&request).await;
                if decision.is_allowed() {
                    return None;
                }
                first.get_or_insert_with(|| request.forbidden_error(decision.reason()));
            }
        }
        first
    }
}

fn is_allocated_on_node(claim: &Value, node: &str) -> bool {
    let terms = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]);
    claim.at("/status/allocation/nodeSelector/nodeSelectorTerms") == Some(&terms)
}

/// Returns the drivers whose `status.devices` entries change. Entries removed by deallocating the claim do
/// not count.
fn changed_drivers<'v>(new: &'v Value, old: &'v Value) -> BTreeSet<&'v str> {
    let [new_devices, old_devices] = [new, old].map(|claim| list(claim, "/status/devices"));
    let removed = old_devices
        .iter()
        .filter(|entry| new.at("/status/allocation").is_some() && !new_devices.contains(entry));
    new_devices
        .iter()
        .filter(|entry| !old_devices.contains(entry))
        .chain(removed)
        .map(|entry| text(entry, "/driver"))
        .collect()
}
