//! The paths of ACME's HTTP-01 challenge, which a certificate authority fetches over HTTP and without credentials.

const CHALLENGE_PATH: &str = "/.well-known/acme-challenge";

/// Whether an Ingress rule with this path is meant for challenges. A broader rule gets no exemption, since its
/// backend is the protected application.
pub(crate) fn is_challenge_rule(path: &str) -> bool {
    path.starts_with(CHALLENGE_PATH)
}

/// Whether a request's path ends in a token, and so cannot be normalized to another path.
pub(crate) fn is_challenge_request(path: &str) -> bool {
    let token = path.strip_prefix(CHALLENGE_PATH).and_then(|rest| rest.strip_prefix('/'));
    token.is_some_and(|token| token.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_'))
}

/// Whether a Service is one that cert-manager adds to an existing Ingress, whose annotations are not meant for it.
pub(crate) fn is_solver_service(name: &str) -> bool {
    name.starts_with("cm-acme-http-solver-")
}
