//! Keeps refusing a `resourceVersion` once a watch has expired, as a server that has compacted it does.

use futures::{StreamExt, stream};
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Response, StatusCode, Uri};
use kube_api::Body;
use kube_api::request::{RequestInfo, Verb};
use kube_api_http::request::QueryParams;
use kube_store::Revision;
use serde_json::Value;
use tokio::time::sleep;

use super::perturbation::ERROR_DELAY;
use super::proxy::Proxy;
use super::state::qualified_resource;
use super::watch::encode_event;
use crate::clients::{status, status_response};

const REASON: &str = "Expired";
const MESSAGE: &str = "too old resource version";

impl Proxy {
    /// Returns the answer to a watch or a list that needs an expired version.
    pub(super) async fn refuse_expired(&self, info: &RequestInfo, uri: &Uri) -> Option<Response<Body>> {
        let resource = qualified_resource(&info.group, &info.resource);
        let oldest = *self.state.lock().oldest_versions.get(&resource)?;
        if required_version(&info.verb, uri).is_none_or(|version| version >= oldest) {
            return None;
        }

        sleep(ERROR_DELAY).await;
        if info.verb == Verb::List {
            return Some(status_response(StatusCode::GONE, REASON, MESSAGE));
        }

        // A watch opens with 200, and fails in its first event.
        let events = stream::iter([encode_event("ERROR", &expired_status())]).boxed();
        let mut response = Response::new(Body::stream(events));
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        Some(response)
    }
}

pub(super) fn expired_status() -> Value {
    status(StatusCode::GONE, REASON, MESSAGE)
}

/// Returns the version that the server must still have. For most requests, any later one will do.
fn required_version(verb: &Verb, uri: &Uri) -> Option<Revision> {
    let query = QueryParams::parse(uri.query().unwrap_or_default());
    let is_exact = match verb {
        Verb::Watch => !query.flag("sendInitialEvents"),
        Verb::List => query.text("resourceVersionMatch") == "Exact",
        _ => false,
    };
    if !is_exact {
        return None;
    }

    // Version 0 means any version.
    query.text("resourceVersion").parse().ok().filter(|version| *version != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_for_an_exact_version_can_expire() {
        for (verb, query, expected) in [
            (Verb::Watch, "resourceVersion=7", Some(7)),
            (Verb::Watch, "resourceVersion=0", None),
            (Verb::Watch, "resourceVersion=", None),
            (Verb::Watch, "resourceVersion=7&sendInitialEvents=true", None),
            (Verb::List, "resourceVersion=7", None),
            (Verb::List, "resourceVersion=7&resourceVersionMatch=Exact", Some(7)),
            (Verb::Get, "resourceVersion=7", None),
        ] {
            let uri = format!("/api/v1/pods?{query}").parse().unwrap();
            assert_eq!(required_version(&verb, &uri), expected, "{query}");
        }
    }
}
