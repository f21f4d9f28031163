//! Who may write which part of a ResourceClaim's status, from 1.36 on: a driver must not allocate, nor speak for another driver.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::Level;
use kube_api_schema::error::Result;
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::Reach;
use serde_json::{Value, json};

use super::{Admission, Review};
use crate::policy::auth::{Authorizer, Question, associated_node};

const GROUP: &str = "resource.k8s.io";

/// Upstream has this in its validation, so it cannot be disabled.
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
        let binds =
            ["/status/allocation", "/status/reservedFor"].iter().any(|part| new.at(part) != old.at(part));
        if binds && !self.may(review, &[""], "binding", ("", "")).await {
            let why = "changing status.allocation or status.reservedFor requires permission to update resourceclaims/binding";
            return Err(review.invalid(FieldError::forbidden("status.allocation", why)));
        }
        let is_local = associated_node(review.user).is_some_and(|node| is_on(new, node));
        let prefixes = &["associated-node:", "arbitrary-node:"][usize::from(!is_local)..];
        for driver in drivers(new, old) {
            if !self.may(review, prefixes, "driver", (review.namespace, driver)).await {
                let why = format!(
                    "changing status.devices requires {}update on resourceclaims/driver {driver:?}",
                    prefixes[0]
                );
                return Err(review.invalid(FieldError::forbidden("status.devices", why)));
            }
        }
        Ok(())
    }
}

impl ClaimStatusRights {
    /// A review does not say whether the write is a patch, and the two verbs can do the same.
    async fn may(
        &self,
        review: &Review<'_>,
        prefixes: &[&str],
        part: &str,
        (namespace, name): (&str, &str),
    ) -> bool {
        for prefix in prefixes {
            for verb in ["update", "patch"].map(|verb| format!("{prefix}{verb}")) {
                let question = Question::of_resource(
                    review.user,
                    &verb,
                    [GROUP, "resourceclaims", part],
                    namespace,
                    name,
                );
                if self.0.judge(&question).await.is_allowed() {
                    return true;
                }
            }
        }
        false
    }
}

fn is_on(claim: &Value, node: &str) -> bool {
    let terms = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}]);
    claim.at("/status/allocation/nodeSelector/nodeSelectorTerms") == Some(&terms)
}

/// The drivers whose entries change. Those of a claim that is deallocated go by themselves.
fn drivers<'v>(new: &'v Value, old: &'v Value) -> BTreeSet<&'v str> {
    let [now, then] = [new, old].map(|claim| list(claim, "/status/devices"));
    let removed = then.iter().filter(|entry| new.at("/status/allocation").is_some() && !now.contains(entry));
    now.iter()
        .filter(|entry| !then.contains(entry))
        .chain(removed)
        .map(|entry| text(entry, "/driver"))
        .collect()
}
