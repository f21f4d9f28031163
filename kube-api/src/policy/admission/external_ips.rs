//! Who may have a Service answer at addresses outside the cluster.
//!
//! Whoever makes a Service could otherwise take the traffic of everybody else for any address (CVE-2020-8554). Upstream has a plugin against
//! that which refuses everybody and is off; here the right is that of who says where a load balancer listens: to update `services/status`.
//! Administrators and the controllers of clouds have it, ordinary roles have not.

use std::sync::Arc;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::list;
use serde_json::Value;

use super::{Admission, Operation, Review};
use crate::policy::auth::{Authorizer, Question};

#[derive(Debug)]
pub(super) struct ServiceExternalIps(pub(super) Arc<dyn Authorizer>);

/// What to tell somebody who adds an address.
pub(super) fn refusal(new: &Value, old: &Value) -> Option<String> {
    let [new, known] = [new, old].map(|service| list(service, "/spec/externalIPs"));
    let adds = new.iter().any(|address| !known.contains(address));
    adds.then(|| "Use of external IPs is denied by admission control".to_owned())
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
        let Some(detail) = refusal(object.unwrap_or_default(), old.unwrap_or_default()) else {
            return Ok(());
        };
        let status = ["", "services", "status"];
        let question = Question::of_resource(review.user, "update", status, review.namespace, review.name);
        if self.0.judge(&question).await.is_allowed() {
            return Ok(());
        }
        Err(Error::forbidden(review.target(), detail))
    }
}
