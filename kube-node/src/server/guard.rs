//! Authentication and authorization of requests.

use http::request::Parts;
use http::{Response, StatusCode};

use super::route::Access;
use super::{Body, KubeletServer, Peer, text};

impl KubeletServer {
    /// Whether a request has a token that the API server can be asked about.
    pub(super) fn reviews(&self, request: &Parts) -> bool {
        request.headers.contains_key(http::header::AUTHORIZATION)
            && self.agent.as_ref().is_some_and(|agent| agent.reviewer.is_some())
    }

    /// The refusal of a request that may not pass.
    pub(super) async fn refusal(&self, request: &Parts, access: Access) -> Option<Response<Body>> {
        let peer = request.extensions.get::<Peer>();
        if peer.is_some_and(|peer| self.allowed.allows(peer)) {
            return None;
        }
        let unauthorized = || Some(text(StatusCode::UNAUTHORIZED, "Unauthorized"));
        let forbidden = |whom: String| Some(text(StatusCode::FORBIDDEN, &format!("Forbidden (user={whom})")));
        let Some(reviewer) = self.agent.as_ref().and_then(|agent| agent.reviewer.as_ref()) else {
            return peer.map_or_else(unauthorized, |peer| forbidden(peer.user.clone()));
        };
        let failed = |what: String| Some(text(StatusCode::INTERNAL_SERVER_ERROR, &what));
        let user = match reviewer.authenticate(request).await {
            Ok(Some(user)) => user,
            Ok(None) => return unauthorized(),
            Err(error) => {
                tracing::debug!(%error, "TokenReview failed");
                return unauthorized();
            }
        };
        let (name, Access { verb, subresources }) = (user.username.as_deref().unwrap_or_default(), access);
        let asked =
            format!("{name}, verb={verb}, resource=nodes, subresource(s)=[{}]", subresources.join(" "));
        match reviewer.authorize(&user, access).await {
            Ok(true) => None,
            Ok(false) => forbidden(asked),
            Err(error) => failed(format!("Authorization error (user={asked}): {error}")),
        }
    }
}
