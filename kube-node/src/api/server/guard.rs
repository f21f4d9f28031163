//! Authentication and authorization of requests.

use http::request::Parts;
use http::{Response, StatusCode};

use super::route::RequiredNodePermission;
use super::{Body, KubeletServer, Peer, text};

impl KubeletServer {
    /// Returns whether the request has an `Authorization` header and webhook authentication is enabled.
    pub(super) fn needs_token_review(&self, request: &Parts) -> bool {
        request.headers.contains_key(http::header::AUTHORIZATION)
            && self.kubelet.as_ref().is_some_and(|kubelet| kubelet.reviewer.is_some())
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
        let unauthorized = || Some(text(StatusCode::UNAUTHORIZED, "Unauthorized"));
        let forbidden =
            |subject: String| Some(text(StatusCode::FORBIDDEN, &format!("Forbidden (user={subject})")));
        let Some(reviewer) = self.kubelet.as_ref().and_then(|kubelet| kubelet.reviewer.as_ref()) else {
            return peer.map_or_else(unauthorized, |peer| forbidden(peer.user.clone()));
        };
        let failed = |message: String| Some(text(StatusCode::INTERNAL_SERVER_ERROR, &message));
        let user = match reviewer.authenticate(request).await {
            Ok(Some(user)) => user,
            Ok(None) => return unauthorized(),
            Err(error) => {
                tracing::debug!(%error, "TokenReview failed");
                return unauthorized();
            }
        };
        let name = user.username.as_deref().unwrap_or_default();
        let RequiredNodePermission { verb, subresources } = access;
        let attributes =
            format!("{name}, verb={verb}, resource=nodes, subresource(s)=[{}]", subresources.join(" "));
        match reviewer.authorize(&user, access).await {
            Ok(true) => None,
            Ok(false) => forbidden(attributes),
            Err(error) => failed(format!("Authorization error (user={attributes}): {error}")),
        }
    }
}
