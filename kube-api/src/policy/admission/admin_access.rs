//! Restricts DRA admin access to ResourceClaims and ResourceClaimTemplates in namespaces that have the admin
//! access label.

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::field::FieldError;
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::{Admission, Operation, Review};

const GROUP: &str = "resource.k8s.io";
const ADMIN_ACCESS_LABEL: &str = "resource.kubernetes.io/admin-access";

/// Checks the namespace label for DRA admin access. Upstream does this in validation; here it is an admission
/// plugin because it reads another object.
#[derive(Debug)]
pub(super) struct DeviceAdminAccess;

#[async_trait]
impl Admission for DeviceAdminAccess {
    fn handles(&self, review: &Review<'_>) -> bool {
        let status = review.is_status(GROUP, "resourceclaims");
        let is_create = |plural| review.is(Operation::Create, GROUP, plural);
        is_create("resourceclaims") || is_create("resourceclaimtemplates") || status
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some(path) = object.and_then(|object| admin_access_path(review, object, old)) else {
            return Ok(());
        };
        let namespace = lookup.get("", "namespaces", "", review.namespace).await?;
        let labels = namespace.as_ref().and_then(|namespace| namespace.at("/metadata/labels"));
        if labels.and_then(|labels| labels.get(ADMIN_ACCESS_LABEL)).is_some_and(|value| value == "true") {
            return Ok(());
        }
        let detail = format!(
            "admin access to devices requires the `{ADMIN_ACCESS_LABEL}: true` label on the containing namespace"
        );
        Err(review.invalid(FieldError::forbidden(path, detail)))
    }
}

/// Returns the path of the first field that requests or newly grants admin access.
fn admin_access_path(review: &Review<'_>, object: &Value, old: Option<&Value>) -> Option<String> {
    if review.subresource == "status" {
        // Admin access that is already granted is not checked again, because the allocation is immutable.
        return match old.and_then(granted_admin_access_path) {
            Some(_) => None,
            None => granted_admin_access_path(object),
        };
    }
    let template = review.kind.plural == "resourceclaimtemplates";
    let requests = if template { "/spec/spec/devices/requests" } else { "/spec/devices/requests" };
    let at = first_true_index(object, requests, "/exactly/adminAccess")?;
    Some(format!("spec.devices.requests[{at}].adminAccess"))
}

fn granted_admin_access_path(object: &Value) -> Option<String> {
    let at = first_true_index(object, "/status/allocation/devices/results", "/adminAccess")?;
    Some(format!("status.allocation.devices.results[{at}].adminAccess"))
}

/// Returns the index of the first element of `list` in which `field` is true.
fn first_true_index(object: &Value, list: &str, field: &str) -> Option<usize> {
    let list = object.at(list)?.as_array()?;
    list.iter().position(|element| element.at(field) == Some(&Value::Bool(true)))
}
