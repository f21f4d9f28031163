//! Fails a request of the operator, or makes it conflict.

use http::{Response, StatusCode};
use kube_api::Body;
use kube_api::request::{RequestInfo, Verb};
use kube_store::{PutRequest, StoreExt};
use tokio::time::{Instant, sleep};

use super::perturbation::{ERROR_DELAY, Perturbation, PerturbationKind, RequestId, WRITE_OUTAGE, operation};
use super::proxy::{Proxy, WriteOutage, target};
use super::trace::Entry;
use crate::Failure;
use crate::clients::{status_response, unavailable};

impl Proxy {
    /// Numbers a request other than a watch. Returns the response that replaces the API server's, if any.
    pub(super) async fn intercept(
        &self,
        info: &RequestInfo,
        body: &[u8],
    ) -> Result<Option<Response<Body>>, Failure> {
        let object = target(info, body);
        let operation = operation(info.verb.as_str(), &object.resource, &info.subresource);
        let request = format!("{} {object}/{}", info.verb.as_str(), info.subresource);
        let request = request.trim_end_matches('/');

        if has_precondition(info, body) && self.record_candidate(PerturbationKind::Conflict, &operation) {
            self.recorder
                .record(Entry::Perturbed(format!("another client updates the object just before {request}")));
            self.touch(object.store_key()).await?;
        }

        if self.updates_foreign_object(info, &object, body)
            && self.record_candidate(PerturbationKind::Edit, &operation)
        {
            self.recorder.record(Entry::Perturbed(format!(
                "another client annotates the object just before {request}"
            )));
            self.annotate(&object).await?;
        }

        let is_read = matches!(info.verb, Verb::Get | Verb::List);
        if !is_read && self.is_in_outage(&operation, request) {
            sleep(ERROR_DELAY).await;
            return Ok(Some(unavailable("the service is currently unavailable")));
        }

        let kind = if is_read { PerturbationKind::FailedRead } else { PerturbationKind::RefusedWrite };
        if self.record_candidate(kind, &operation) {
            self.recorder.record(Entry::Perturbed(format!("{request} fails with 500")));
            let message = "etcdserver: leader changed";
            return Ok(Some(status_response(StatusCode::INTERNAL_SERVER_ERROR, "InternalError", message)));
        }
        Ok(None)
    }

    /// Returns whether a write falls into the run's outage, which it may start.
    fn is_in_outage(&self, operation: &str, request: &str) -> bool {
        if self.record_candidate(PerturbationKind::Outage, operation) {
            let seconds = WRITE_OUTAGE.as_secs();
            self.recorder.record(Entry::Perturbed(format!("{request} fails with 503 for {seconds} s")));
            let ends_at = Instant::now() + WRITE_OUTAGE;
            self.state.lock().outage = Some(WriteOutage { operation: operation.to_owned(), ends_at });
        }

        let state = self.state.lock();
        let Some(outage) = &state.outage else { return false };
        outage.operation == operation && Instant::now() < outage.ends_at
    }

    /// Records a request as a candidate for `kind`, and returns whether it is the one that this run perturbs.
    pub(super) fn record_candidate(&self, kind: PerturbationKind, operation: &str) -> bool {
        let candidate = Perturbation::Request(kind, self.next_request(kind, operation));
        let is_due = candidate == self.perturbation;
        self.recorder.record_candidate(candidate);
        is_due
    }

    fn next_request(&self, kind: PerturbationKind, operation: &str) -> RequestId {
        let mut state = self.state.lock();
        let count = state.requests.entry((kind, operation.to_owned())).or_default();
        *count += 1;
        RequestId { operation: operation.to_owned(), number: *count }
    }

    /// Gives an object a new `resourceVersion`. A made-up 409 would accuse the operators that rely on the watch
    /// event that comes with every real conflict.
    async fn touch(&self, key: String) -> kube_store::Result<()> {
        if let Some(stored) = self.store.get(key).await? {
            let _changed_either_way =
                self.store.put_if(PutRequest::new(stored.key, stored.value), stored.mod_revision).await?;
        }
        Ok(())
    }
}

/// Whether a request depends on the object's `resourceVersion`, and so can conflict.
pub(super) fn has_precondition(info: &RequestInfo, body: &[u8]) -> bool {
    match info.verb {
        Verb::Update => true,
        Verb::Patch | Verb::Delete => String::from_utf8_lossy(body).contains("resourceVersion\""),
        _ => false,
    }
}
