//! Restricts who may add `externalIPs` to a Service.
//!
//! Without this restriction, any user who can create a Service could intercept cluster traffic to any address
//! through `externalIPs` (CVE-2020-8554). Upstream's plugin against this denies all users and is disabled by
//! default. Here the user needs permission to update `services/status`, which already controls load balancer
//! addresses. Administrators and cloud controllers have that permission, and ordinary roles do not.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::list;
use serde_json::Value;

use super::{Admission, Operation, Review};
use crate::policy::auth::{Authorizer, Request};

#[derive(Debug)]
pub(super) struct ServiceExternalIps(pub(super) Arc<dyn Authorizer>);

/// Returns the denial message if the request adds an external IP.
pub(super) fn deny_new_external_ips(new: &Value, old: &Value) -> Option<String> {
    let existing = list(old, "/spec/externalIPs");
    if list(new, "/spec/externalIPs").iter().all(|address| existing.contains(address)) {
        return None;
    }
    Some("Use of external IPs is denied by admission control".to_owned())
}

#[async_trait]
impl Admission for ServiceExternalIps {
    fn handles(&self, review: &Review<'_>) -> bool {
        review.is(Operation::Create, "", "services") || review.is(Operation::Update, "", "services")
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        _lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some(detail) = deny_new_external_ips(object.unwrap_or_default(), old.unwrap_or_default()) else {
            return Ok(());
        };
        let status = ["", "services", "status"];
        let attributes = Request::of_resource(review.user, "update", status, review.namespace, review.name);
        if self.0.authorize(&attributes).await.is_allowed() {
            return Ok(());
        }
        Err(Error::forbidden(review.target(), detail))
    }
}
