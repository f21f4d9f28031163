//! Authentication and authorization of requests.

use http::request::Parts;
use http::{Response, StatusCode};

use super::auth::DelegatingAuth;
use super::route::RequiredNodePermission;
use super::{Body, KubeletServer, Peer, text};

impl KubeletServer {
    /// Returns whether the request has an `Authorization` header and webhook authentication is enabled.
    pub(super) fn needs_token_review(&self, request: &Parts) -> bool {
        request.headers.contains_key(http::header::AUTHORIZATION) && self.reviewer().is_some()
    }

    /// Authenticates and authorizes a request. Returns the error response if it is denied.
    pub(super) async fn check_access(
        &self,
        request: &Parts,
        access: RequiredNodePermission,
    ) -> Option<Response<Body>> {
        let peer = request.extensions.get::<Peer>();
        if peer.is_some_and(|peer| self.allowed.allows(peer)) {
            return None;
        }

        // Without webhook authentication, only the allowed clients have access.
        let Some(reviewer) = self.reviewer() else {
            return match peer {
                Some(peer) => Some(forbidden(&peer.user)),
                None => Some(unauthorized()),
            };
        };

        let user = match reviewer.authenticate(request).await {
            Ok(Some(user)) => user,
            Ok(None) => return Some(unauthorized()),
            Err(error) => {
                tracing::debug!(%error, "TokenReview failed");
                return Some(unauthorized());
            }
        };

        let name = user.username.as_deref().unwrap_or_default();
        let RequiredNodePermission { verb, subresources } = access;
        let attributes =
            format!("{name}, verb={verb}, resource=nodes, subresource(s)=[{}]", subresources.join(" "));
        match reviewer.authorize(&user, access).await {
            Ok(true) => None,
            Ok(false) => Some(forbidden(&attributes)),
            Err(error) => {
                let message = format!("Authorization error (user={attributes}): {error}");
                Some(text(StatusCode::INTERNAL_SERVER_ERROR, &message))
            }
        }
    }

    fn reviewer(&self) -> Option<&DelegatingAuth> {
        self.kubelet.as_ref()?.reviewer.as_ref()
    }
}

fn unauthorized() -> Response<Body> {
    text(StatusCode::UNAUTHORIZED, "Unauthorized")
}

fn forbidden(subject: &str) -> Response<Body> {
    text(StatusCode::FORBIDDEN, &format!("Forbidden (user={subject})"))
}
