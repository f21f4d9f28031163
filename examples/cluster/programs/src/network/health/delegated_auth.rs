//! Delegates authentication and authorization for a component's `/metrics` and `/configz` to the API server.

use http::header::AUTHORIZATION;
use http::{Request, StatusCode};
use k8s_openapi::api::authentication::v1::{TokenReview, TokenReviewSpec, UserInfo};
use k8s_openapi::api::authorization::v1::{
    NonResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use kube::Client;
use kube::api::{Api, PostParams};
use kube_api::serve::ClientCertificate;
use kube_ctrl_informer::Field;

use super::TextResponse;

/// Authenticates requests with TokenReview and authorizes them with SubjectAccessReview.
#[derive(Clone)]
pub struct DelegatedAuth {
    /// The API server to ask. Without one, every token is rejected and no user is authorized.
    reviews: Option<ReviewApis>,
    /// The PEM CA that verifies client certificates.
    pub(super) client_ca: Option<String>,
    /// The paths that anybody may get. A final `*` matches any rest.
    always_allowed: Vec<String>,
}

#[derive(Clone)]
struct ReviewApis {
    token: Api<TokenReview>,
    access: Api<SubjectAccessReview>,
}

impl std::fmt::Debug for DelegatedAuth {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DelegatedAuth").finish_non_exhaustive()
    }
}

impl DelegatedAuth {
    /// Creates a delegate that sends TokenReviews with `authn_client` and SubjectAccessReviews with `authz_client`.
    pub fn new(authn_client: Client, authz_client: Client) -> Self {
        let reviews = ReviewApis { token: Api::all(authn_client), access: Api::all(authz_client) };
        Self { reviews: Some(reviews), client_ca: None, always_allowed: Vec::new() }
    }

    /// Creates a delegate without an API server, which denies every request.
    pub(crate) fn deny_all() -> Self {
        Self { reviews: None, client_ca: None, always_allowed: Vec::new() }
    }

    pub(crate) fn always_allowing(self, paths: Vec<String>) -> Self {
        Self { always_allowed: paths, ..self }
    }

    fn is_always_allowed(&self, path: &str) -> bool {
        self.always_allowed.iter().any(|allowed| match allowed.strip_suffix('*') {
            Some(prefix) => path.starts_with(prefix),
            None => path == allowed.as_str(),
        })
    }

    /// Also authenticates client certificates signed by this PEM CA.
    #[must_use]
    pub fn trusting(self, client_ca: impl Into<String>) -> Self {
        Self { client_ca: Some(client_ca.into()), ..self }
    }

    /// Authenticates and authorizes a request. Returns the response for the client if it is denied.
    pub(crate) async fn authorize<B>(&self, request: &Request<B>) -> Result<(), TextResponse> {
        let path = request.uri().path();
        if self.is_always_allowed(path) {
            return Ok(());
        }

        let Some(user) = self.authenticate(request).await.map_err(review_failed)? else {
            return Err(TextResponse::plain(StatusCode::UNAUTHORIZED, "Unauthorized"));
        };

        let name = user.username.clone().unwrap_or_default();
        if !self.can_get(user, path).await.map_err(review_failed)? {
            let message = format!("forbidden: User {name:?} cannot get path {path:?}");
            return Err(TextResponse::plain(StatusCode::FORBIDDEN, message));
        }
        Ok(())
    }

    /// Returns the request's user, or `None` if its token is rejected.
    async fn authenticate<B>(&self, request: &Request<B>) -> kube::Result<Option<UserInfo>> {
        // Client certificates are ignored unless a client CA is configured, because the TLS layer then checks
        // them only against the serving CA, which is not trusted to identify users.
        if self.client_ca.is_some()
            && let Some(certificate) = request.extensions().get::<ClientCertificate>()
        {
            return Ok(Some(certificate_user(certificate)));
        }

        let header = request.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
        match header.and_then(|value| value.strip_prefix("Bearer ")) {
            Some(token) => self.authenticate_token(token).await,
            None => Ok(Some(anonymous())),
        }
    }

    async fn authenticate_token(&self, token: &str) -> kube::Result<Option<UserInfo>> {
        let Some(ReviewApis { token: reviews, .. }) = &self.reviews else { return Ok(None) };
        let spec = TokenReviewSpec { token: Field::of(token.to_owned()), ..TokenReviewSpec::default() };
        let review = TokenReview { spec, ..TokenReview::default() };
        let status = reviews.create(&PostParams::default(), &review).await?.status.unwrap_or_default();
        if status.authenticated == Some(true) { Ok(status.user) } else { Ok(None) }
    }

    async fn can_get(&self, user: UserInfo, path: &str) -> kube::Result<bool> {
        let Some(ReviewApis { access: reviews, .. }) = &self.reviews else { return Ok(false) };
        let attributes = NonResourceAttributes { path: Some(path.to_owned()), verb: Some("get".to_owned()) };
        let spec = SubjectAccessReviewSpec {
            user: user.username,
            groups: user.groups,
            uid: user.uid,
            extra: user.extra,
            non_resource_attributes: Some(attributes),
            ..SubjectAccessReviewSpec::default()
        };
        let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
        let response = reviews.create(&PostParams::default(), &review).await?;
        Ok(response.status.is_some_and(|status| status.allowed))
    }
}

fn review_failed(error: kube::Error) -> TextResponse {
    TextResponse::plain(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}

fn certificate_user(certificate: &ClientCertificate) -> UserInfo {
    let groups = certificate.organizations.iter().cloned().chain(["system:authenticated".to_owned()]);
    UserInfo {
        username: Some(certificate.common_name.clone()),
        groups: Some(groups.collect()),
        ..UserInfo::default()
    }
}

fn anonymous() -> UserInfo {
    UserInfo {
        username: Some("system:anonymous".to_owned()),
        groups: Some(vec!["system:unauthenticated".to_owned()]),
        ..UserInfo::default()
    }
}
