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

/// The verb prefix that covers the claims allocated on the user's own node.
const ASSOCIATED_NODE: &str = "associated-node:";
/// The verb prefix that covers the claims of every node.
const ARBITRARY_NODE: &str = "arbitrary-node:";

/// The permission to allocate or reserve a claim. It uses the plain verbs, and must be granted cluster-wide.
const BINDING_PERMISSION: Permission<'static> =
    Permission { verb_prefixes: &[""], subresource: "binding", namespace: "", name: "" };

/// A permission to update a subresource of ResourceClaims.
struct Permission<'p> {
    /// The prefixes of the verb, of which any one is enough.
    verb_prefixes: &'p [&'p str],
    subresource: &'static str,
    namespace: &'p str,
    name: &'p str,
}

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
        let (Some(new), Some(old)) = (object, old) else { return Ok(()) };

        let changes_binding = new.at("/status/allocation") != old.at("/status/allocation")
            || new.at("/status/reservedFor") != old.at("/status/reservedFor");
        if changes_binding && let Some(denial) = self.denial(review, &BINDING_PERMISSION).await {
            let detail = format!(
                "changing status.allocation or status.reservedFor requires resource=\"resourceclaims/binding\", verb=\"update\" permission: {denial}"
            );
            return Err(review.invalid(FieldError::forbidden("status.allocation", detail)));
        }

        let is_local = associated_node(review.user).is_some_and(|node| is_allocated_on_node(new, node));
        let prefixes: &[&str] = if is_local { &[ASSOCIATED_NODE, ARBITRARY_NODE] } else { &[ARBITRARY_NODE] };

        // The driver's name serves as the resource name, so that a role can be limited to one driver.
        for driver in changed_drivers(new, old) {
            let permission = Permission {
                verb_prefixes: prefixes,
                subresource: "driver",
                namespace: review.namespace,
                name: driver,
            };
            if let Some(denial) = self.denial(review, &permission).await {
                let verbs: Vec<String> = prefixes.iter().map(|prefix| format!("{prefix}update")).collect();
                let detail = format!(
                    "changing status.devices requires resource=\"resourceclaims/driver\", verb=\"[{}]\" permission: {denial}",
                    verbs.join(" ")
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
    async fn denial(&self, review: &Review<'_>, permission: &Permission<'_>) -> Option<Error> {
        let Permission { verb_prefixes, subresource, namespace, name } = *permission;
        let resource = [GROUP, "resourceclaims", subresource];
        let mut first_denial = None;
        for prefix in verb_prefixes {
            for verb in ["update", "patch"] {
                let verb = format!("{prefix}{verb}");
                let request = Request::of_resource(review.user, &verb, resource, namespace, name);
                let decision = self.0.authorize(&request).await;
                if decision.is_allowed() {
                    return None;
                }
                if first_denial.is_none() {
                    first_denial = Some(request.forbidden_error(decision.reason()));
                }
            }
        }
        first_denial
    }
}

fn is_allocated_on_node(claim: &Value, node: &str) -> bool {
    let terms = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]);
    claim.at("/status/allocation/nodeSelector/nodeSelectorTerms") == Some(&terms)
}

/// Returns the drivers whose `status.devices` entries change.
fn changed_drivers<'v>(new: &'v Value, old: &'v Value) -> BTreeSet<&'v str> {
    let new_devices = list(new, "/status/devices");
    let old_devices = list(old, "/status/devices");

    let added = new_devices.iter().filter(|entry| !old_devices.contains(entry));
    let mut drivers: BTreeSet<&str> = added.map(|entry| text(entry, "/driver")).collect();

    // Entries that are removed by deallocating the claim do not count.
    if new.at("/status/allocation").is_some() {
        let removed = old_devices.iter().filter(|entry| !new_devices.contains(entry));
        drivers.extend(removed.map(|entry| text(entry, "/driver")));
    }
    drivers
}
