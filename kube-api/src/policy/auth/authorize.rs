//! The [`Authorizer`] trait and the default authorizer.

use std::fmt::Debug;
use std::sync::Arc;

use async_trait::async_trait;
use kube_api_http::request::{RequestInfo, Verb};
use kube_api_http::user::User;

use super::{Decision, Request, RuleList};

/// Decides whether a user may perform a request. Called concurrently for every request, so it must not block. To wrap
/// another authorizer, return its decision: a denial then stays one.
///
/// This authorizer gives each team the ConfigMaps of its namespace, and leaves the rest to the default:
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// use k8s_openapi::api::core::v1::ConfigMap;
/// use kube_api::auth::{Authorizer, Decision, Request, SystemAuthorizer};
/// use kube_api::{ApiServer, User, async_trait};
///
/// #[derive(Debug)]
/// struct Teams;
///
/// #[async_trait]
/// impl Authorizer for Teams {
///     async fn authorize(&self, request: &Request) -> Decision {
///         let Request { user, info, .. } = request;
///         let is_config_map = info.group.is_empty() && info.resource == "configmaps";
///         if is_config_map && user.is_in(&format!("team:{}", info.namespace)) {
///             return Decision::Allow("a member of the team".into());
///         }
///         SystemAuthorizer.authorize(request).await
///     }
/// }
///
/// let store = Arc::new(kube_store::MemoryStore::new());
/// let server = ApiServer::builder(store).authorizer(Arc::new(Teams)).build().await?;
///
/// let ann = kube::Client::new(server.as_user(User::new("ann", ["team:shop"])), "default");
/// let config_maps = |namespace| kube::Api::<ConfigMap>::namespaced(ann.clone(), namespace);
/// assert!(config_maps("shop").list(&Default::default()).await.is_ok());
/// assert!(config_maps("blog").list(&Default::default()).await.is_err());
/// # Ok(())
/// # }
/// ```
#[async_trait]
pub trait Authorizer: Send + Sync + Debug + 'static {
    /// Authorizes one request. The first authorizer of a chain that allows or denies decides.
    async fn authorize(&self, request: &Request) -> Decision;

    /// Lists a user's permissions in a namespace and cluster-wide, for `kubectl auth can-i --list`. It grants
    /// nothing. The default detects only whether the user may do everything, and otherwise returns an incomplete list.
    async fn rules(&self, user: &User, namespace: &str) -> RuleList {
        let everything = Request::of_resource(user, "*", ["*", "*", ""], namespace, "");
        if self.authorize(&everything).await.is_allowed() {
            return RuleList::everything();
        }
        RuleList { is_incomplete: true, ..RuleList::default() }
    }
}

/// The default authorizer. The group `system:masters` may do everything. All users may read the health and version
/// endpoints, and authenticated users may use discovery and self reviews.
///
/// A user's name grants nothing, so that a platform's users can have any. The scheduler, controllers and kubelets get
/// their permissions from [`Builder::authorization`](crate::Builder::authorization), or by being in `system:masters`.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemAuthorizer;

const PUBLIC_PATHS: [&str; 4] = ["/healthz", "/livez", "/readyz", "/version"];
const DISCOVERY_PATHS: [&str; 3] = ["/api", "/apis", "/openapi"];
const SELF_REVIEWS: [&str; 3] = ["selfsubjectaccessreviews", "selfsubjectrulesreviews", "selfsubjectreviews"];

#[async_trait]
impl Authorizer for SystemAuthorizer {
    async fn authorize(&self, request: &Request) -> Decision {
        let Request { user, info, .. } = request;
        if user.is_in("system:masters")
            || is_public(info)
            || (user.is_in(kube_api_http::user::AUTHENTICATED) && is_discovery_or_self_review(info))
        {
            return Decision::Allow(Arc::default());
        }
        Decision::NoOpinion(Arc::default())
    }
}

fn is_public(info: &RequestInfo) -> bool {
    !info.is_resource && is_get_under(info, &PUBLIC_PATHS)
}

/// Whether the request is one that every authenticated user may make: discovery or a self review.
fn is_discovery_or_self_review(info: &RequestInfo) -> bool {
    if info.is_resource {
        return info.verb == Verb::Create && SELF_REVIEWS.contains(&info.resource.as_str());
    }
    is_get_under(info, &DISCOVERY_PATHS)
}

/// Whether a non-resource request is a GET of one of `roots`, or of a path below one.
fn is_get_under(info: &RequestInfo, roots: &[&str]) -> bool {
    if !matches!(&info.verb, Verb::Http(method) if method == "get") {
        return false;
    }
    roots
        .iter()
        .filter_map(|root| info.path.strip_prefix(root))
        .any(|rest| rest.is_empty() || rest.starts_with('/'))
}
