//! The refused requests of the code under test, for the report of a wait that fails.

use std::fmt;

use http::{Response, StatusCode};
use http_body_util::BodyExt;
use kube_api::Body;
use parking_lot::Mutex;
use serde_json::Value;

use super::LoggedRequest;
use super::report::{reason_and_message, shorten};

const MAX_REFUSALS: usize = 10;
const MAX_REASON_CHARS: usize = 400;

/// The latest refusals, oldest first. Requests that differ only in their object are counted as one refusal.
#[derive(Debug, Default)]
pub(super) struct RefusalLog(Mutex<Vec<Refusal>>);

#[derive(Debug)]
struct Refusal {
    key: RefusalKey,
    count: usize,
    /// The reason and the message of the latest response.
    reason: String,
}

#[derive(Debug, PartialEq)]
struct RefusalKey {
    user: String,
    verb: String,
    group: String,
    resource: String,
    status: StatusCode,
}

impl RefusalLog {
    /// Records a response if it is a refusal, and passes it on.
    pub(super) async fn observe(&self, request: &LoggedRequest, response: Response<Body>) -> Response<Body> {
        if !is_refusal(request, response.status()) {
            return response;
        }

        let (head, body) = response.into_parts();
        let body = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        let status = serde_json::from_slice::<Value>(&body).unwrap_or_default();
        self.record(request, head.status, shorten(&reason_and_message(&status), MAX_REASON_CHARS));
        Response::from_parts(head, body.into())
    }

    fn record(&self, request: &LoggedRequest, status: StatusCode, reason: String) {
        let LoggedRequest { user, verb, group, resource, .. } = request.clone();
        let key = RefusalKey { user, verb, group, resource, status };

        let mut refusals = self.0.lock();
        let earlier = refusals.extract_if(.., |refusal| refusal.key == key).next();
        let count = earlier.map_or(0, |refusal| refusal.count) + 1;
        refusals.push(Refusal { key, count, reason });

        if refusals.len() > MAX_REFUSALS {
            // Correct operators get conflicts all the time, which must not displace a missing permission.
            let conflict = refusals.iter().position(|refusal| refusal.key.status == StatusCode::CONFLICT);
            refusals.remove(conflict.unwrap_or(0));
        }
    }

    /// Returns the lines of a report, or none if nothing was refused.
    pub(super) fn describe(&self) -> Vec<String> {
        let mut lines = self.0.lock().iter().map(|refusal| format!("  {refusal}")).collect::<Vec<_>>();
        if !lines.is_empty() {
            lines.insert(0, "refused requests of the code under test, the latest last:".to_owned());
        }
        lines
    }
}

/// Neither an injected fault nor the answer that an object is absent is a refusal.
fn is_refusal(request: &LoggedRequest, status: StatusCode) -> bool {
    let is_absent = status == StatusCode::NOT_FOUND && matches!(request.verb.as_str(), "get" | "delete");
    (status.is_client_error() || status.is_server_error()) && !is_absent && !request.is_faulted
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RefusalKey { user, verb, group, resource, status } = &self.key;
        write!(f, "{verb} {resource}")?;
        if !group.is_empty() {
            write!(f, " in {group}")?;
        }
        write!(f, " by {user}")?;
        if self.count > 1 {
            write!(f, ", {} times", self.count)?;
        }
        write!(f, ": {} {}", status.as_u16(), self.reason)
    }
}

#[cfg(test)]
mod tests {
    use http::Method;
    use jiff::Timestamp;
    use kube_api::request::RequestInfo;

    use super::*;

    fn create(resource: &str) -> LoggedRequest {
        let info =
            RequestInfo::parse(&Method::POST, &format!("/apis/example.com/v1/{resource}"), "").unwrap();
        LoggedRequest::new(Timestamp::UNIX_EPOCH, "operator", &info, &[])
    }

    #[test]
    fn refusals_are_bounded_and_conflicts_are_dropped_first() {
        let log = RefusalLog::default();
        log.record(&create("databases"), StatusCode::FORBIDDEN, "Forbidden".into());
        for number in 0..100 {
            log.record(&create(&format!("kind{number}")), StatusCode::CONFLICT, "Conflict".into());
        }

        let lines = log.describe();
        assert_eq!(lines.len(), 1 + MAX_REFUSALS);
        assert_eq!(lines[1], "  create databases in example.com by operator: 403 Forbidden");
        assert_eq!(lines[MAX_REFUSALS], "  create kind99 in example.com by operator: 409 Conflict");
    }
}
