//! The [`Authorizer`] trait and the default authorizer.

use std::fmt::Debug;

use async_trait::async_trait;
use kube_api_http::request::{RequestInfo, Verb};
use kube_api_http::user::User;
use kube_api_schema::error::{Error, Target};

use super::{AuthorizationRequest, AuthorizationResult, RuleList, rules};

/// The attributes of a request that authorization is based on.
#[derive(Debug, Clone)]
pub struct Attributes {
    /// The user who makes the request.
    pub user: User,
    /// The request's verb, and its resource or path.
    pub info: RequestInfo,
}

/// An authorizer's decision on a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// The request is allowed.
    Allow,
    /// The authorizer has no opinion, so the request is denied unless another one allows it. Holds a
    /// human-readable reason, which may be empty.
    NoOpinion(String),
}

/// Decides whether a user may perform a request. Called concurrently for every request, so it must not block.
///
/// This authorizer gives each team the ConfigMaps of its namespace, and leaves the rest to the default:
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// use k8s_openapi::api::core::v1::ConfigMap;
/// use kube_api::auth::{Attributes, Authorizer, Decision, SystemAuthorizer};
/// use kube_api::{ApiServer, User, async_trait};
///
/// #[derive(Debug)]
/// struct Teams;
///
/// #[async_trait]
/// impl Authorizer for Teams {
///     async fn authorize(&self, attributes: &Attributes) -> Decision {
///         let Attributes { user, info } = attributes;
///         let is_config_map = info.group.is_empty() && info.resource == "configmaps";
///         if is_config_map && user.is_in(&format!("team:{}", info.namespace)) {
///             return Decision::Allow;
///         }
///         SystemAuthorizer.authorize(attributes).await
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
    /// Authorizes one request.
    async fn authorize(&self, attributes: &Attributes) -> Decision;

    /// Authorizes a request, for authorizers that can deny, give a reason for allowing, or inspect selectors. This is
    /// the method that the server calls; by default it delegates to [`Authorizer::authorize`].
    async fn judge(&self, question: &AuthorizationRequest) -> AuthorizationResult {
        self.authorize(&question.attributes).await.into()
    }

    /// Lists a user's permissions in a namespace and cluster-wide. The default detects only whether the user
    /// may do everything, and otherwise returns an incomplete list.
    async fn rules(&self, user: &User, namespace: &str) -> RuleList {
        let everything = AuthorizationRequest::of_resource(user, "*", ["*", "*", ""], namespace, "");
        if self.judge(&everything).await.is_allowed() {
            return RuleList::everything();
        }
        RuleList { is_incomplete: true, ..RuleList::default() }
    }
}

/// A fixed authorizer that knows only the cluster's own components, by their exact names. The group
/// `system:masters` and the users `system:kube-controller-manager` and `system:kube-scheduler` may do
/// everything. `system:kube-proxy` may watch Services and their endpoints, and get nodes by name.
/// `system:node:NAME` in the group `system:nodes` has a kubelet's permissions and may not write another Node
/// or its Lease; whether pods and Secrets belong to the node is not checked. All users may read the health
/// and version endpoints, and authenticated users may use discovery and self reviews. Service accounts get
/// nothing more; for further permissions, provide an [`Authorizer`].
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemAuthorizer;

const PUBLIC_PATHS: [&str; 4] = ["/healthz", "/livez", "/readyz", "/version"];
const SELF_REVIEWS: [&str; 3] = ["selfsubjectaccessreviews", "selfsubjectrulesreviews", "selfsubjectreviews"];

#[async_trait]
impl Authorizer for SystemAuthorizer {
    async fn authorize(&self, attributes: &Attributes) -> Decision {
        let Attributes { user, info } = attributes;
        let is_system_request = user.is_in("system:masters") || rules::allow(&user.name, &user.groups, info);
        if is_system_request
            || is_public(info)
            || (user.is_in(kube_api_http::user::AUTHENTICATED) && is_discovery_or_self_review(info))
        {
            return Decision::Allow;
        }
        Decision::NoOpinion(String::new())
    }
}

fn is_public(info: &RequestInfo) -> bool {
    let is_under = |root: &str| {
        info.path.strip_prefix(root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    !info.is_resource
        && info.verb == Verb::Http("get".to_owned())
        && PUBLIC_PATHS.iter().any(|root| is_under(root))
}

/// Whether the request is one that every authenticated user may make: discovery or a self review.
fn is_discovery_or_self_review(info: &RequestInfo) -> bool {
    if info.is_resource {
        return info.verb == Verb::Create && SELF_REVIEWS.contains(&info.resource.as_str());
    }
    let get = info.verb == Verb::Http("get".to_owned());
    let roots = ["/api", "/apis", "/openapi"];
    get && roots
        .iter()
        .any(|r| info.path.strip_prefix(r).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
}

impl Attributes {
    /// Builds the `Forbidden` error for a denied request, with upstream's message.
    pub(crate) fn forbidden_error(&self, reason: &str) -> Error {
        let Self { user, info } = self;
        if !info.is_resource {
            let user = user.name.clone();
            let verb = info.verb.as_str().to_owned();
            let path = info.path.clone();
            return Error::ForbiddenPath { user, verb, path };
        }
        let resource = match info.subresource.as_str() {
            "" => info.resource.clone(),
            sub => format!("{}/{sub}", info.resource),
        };
        let scope = match info.namespace.as_str() {
            "" => "at the cluster scope".to_owned(),
            namespace => format!("in the namespace {namespace:?}"),
        };
        let mut detail = format!(
            "User {:?} cannot {} resource {resource:?} in API group {:?} {scope}",
            user.name,
            info.verb.as_str(),
            info.group
        );
        if !reason.is_empty() {
            detail.push_str(": ");
            detail.push_str(reason);
        }
        Error::forbidden(Target::new(&info.group, &info.resource, &info.name), detail)
    }
}
