//! The paths of ACME's HTTP-01 challenge, which a certificate authority fetches over HTTP and without credentials.

use http::{Method, Request};

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge";

/// Whether a rule with this path is meant for challenges. A broader rule gets no exemption, since its
/// backend is the protected application.
pub(crate) fn is_challenge_rule(path: &str) -> bool {
    path.starts_with(CHALLENGE_PATH)
}

/// Whether a request only fetches a token. A backend might normalize any other path, or route by the query.
pub(crate) fn is_challenge_request<B>(request: &Request<B>) -> bool {
    let token = request.uri().path().strip_prefix(CHALLENGE_PATH).and_then(|rest| rest.strip_prefix('/'));
    matches!(*request.method(), Method::GET | Method::HEAD)
        && request.uri().query().is_none()
        && token.is_some_and(|token| token.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_'))
}

/// Whether a Service is one that cert-manager adds to an existing Ingress, whose annotations are not meant for it.
pub(crate) fn is_solver_service(name: &str) -> bool {
    name.starts_with("cm-acme-http-solver-")
}
