//! Converts the rules of a GRPCRoute to those of an HTTPRoute.
//!
//! A gRPC call is an HTTP/2 request for the path `/service/method`, so a method match becomes a path match.

use super::pattern::REGULAR_EXPRESSION;
use crate::resources::gateway_api::{GrpcMatch, GrpcMethod, GrpcRule, HttpMatch, HttpRule, NameValueMatch};

/// The type of a path match on a method name in any service. It is internal: an HTTPRoute has no such type.
pub(super) const GRPC_METHOD_MATCH: &str = "Method";
const EXACT: &str = "Exact";
const PATH_PREFIX: &str = "PathPrefix";
/// The regular expression for a service or method that a match leaves open.
const ANY_SEGMENT: &str = "[^/]+";

pub(super) fn to_http_rule(rule: &GrpcRule) -> HttpRule {
    HttpRule {
        matches: rule.matches.iter().map(to_http_match).collect(),
        filters: rule.filters.clone(),
        backend_refs: rule.backend_refs.clone(),
        session_persistence: rule.session_persistence.clone(),
        ..HttpRule::default()
    }
}

fn to_http_match(grpc_match: &GrpcMatch) -> HttpMatch {
    HttpMatch {
        path: to_path_match(&grpc_match.method),
        headers: grpc_match.headers.clone(),
        ..HttpMatch::default()
    }
}

/// Returns `None` for a match that names neither a service nor a method, and so matches all calls.
fn to_path_match(spec: &GrpcMethod) -> Option<NameValueMatch> {
    let service = spec.service.as_deref();
    let method = spec.method.as_deref();
    let (exact_type, exact_value) = match (service, method) {
        (Some(service), Some(method)) => (EXACT, format!("/{service}/{method}")),
        (Some(service), None) => (PATH_PREFIX, format!("/{service}")),
        (None, Some(method)) => (GRPC_METHOD_MATCH, method.to_owned()),
        (None, None) => return None,
    };

    let path = match spec.kind.as_deref() {
        None | Some(EXACT) => path_match(exact_type, exact_value),
        Some(REGULAR_EXPRESSION) => {
            let service = service.unwrap_or(ANY_SEGMENT);
            let method = method.unwrap_or(ANY_SEGMENT);
            path_match(REGULAR_EXPRESSION, format!("/(?:{service})/(?:{method})"))
        }
        // An unknown type is passed on, so that compiling the rule reports it.
        Some(unknown) => path_match(unknown, exact_value),
    };
    Some(path)
}

fn path_match(match_type: &str, value: String) -> NameValueMatch {
    NameValueMatch { kind: Some(match_type.to_owned()), name: String::new(), value: Some(value) }
}
