//! Authentication and authorization.
//!
//! An [`Authorizer`] authorizes every request. The default is the [`SystemAuthorizer`], under which only
//! administrators can read or write objects; [`crate::Builder::authorization`] enables upstream's authorizers:
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::sync::Arc;
//!
//! use k8s_openapi::api::core::v1::Pod;
//! use kube_api::auth::AuthorizationMode::{Node, Rbac};
//! use kube_api::{ApiServer, User};
//!
//! let server = ApiServer::builder(Arc::new(kube_store::MemoryStore::new())).authorization([Node, Rbac]).build().await?;
//! let ann = kube::Client::new(server.as_user(User::new("ann", ["people"])), "default");
//! let refused = kube::Api::<Pod>::default_namespaced(ann).get("a").await;
//! assert!(refused.is_err(), "nobody has bound a role to ann");
//! # Ok(())
//! # }
//! ```
//!
//! # Rules
//! - Users authenticate with a client certificate or a bearer token: a service account token, a bootstrap token, or one
//!   known to a token file ([`StaticTokens`]), an OpenID Connect provider ([`OidcUsers`]) or a webhook
//!   ([`TokenWebhook`]). See [`Authentication`].
//! - Tokens are kept only as hashes, and never logged.
//! - A request with `Impersonate-…` headers (`kubectl --as`) runs as the identity they name if the caller may
//!   `impersonate` every part of it. This holds for in-process requests too.
//! - Authorizers form one chain ([`Builder::authorizers`](crate::Builder::authorizers)), in which webhooks
//!   ([`WebhookAuthorizer`]) and custom authorizers can be mixed with the built-in modes.
//! - A change to a role or binding takes effect within milliseconds, without a restart.
//! - With RBAC, users cannot grant permissions they do not hold, unless they may `escalate` or `bind`. This server
//!   fills in aggregated ClusterRoles.
//! - With the node authorizer, the `NodeRestriction` admission plugin also checks a kubelet's writes.
//!
//! # Limits
//! - [`AuthenticationFile`] and [`AuthorizationFile`] are reloaded when they change, along with the kubeconfigs they
//!   name; other token and policy files are read once, at startup.
//! - Webhooks are called over HTTPS, and their certificates are always verified; a kubeconfig that asks for a proxy or
//!   an exec credential plugin is rejected.
//! - An OIDC provider's keys are refetched after an hour, and stay valid while the provider is down.
//! - Authorizers see field selectors, but not label selectors.

mod abac;
mod account;
mod authenticate;
mod authorize;
mod bearer;
mod chain;
mod configuration;
mod credential;
mod error_list;
mod expression;
mod files;
mod front_proxy;
mod impersonate;
mod node;
mod oidc;
pub(crate) mod rbac;
mod request;
mod settings;
mod start;
mod step;
mod webhook;

pub use abac::AbacAuthorizer;
pub use authorize::{Authorizer, SystemAuthorizer};
pub use bearer::{StaticTokens, StaticTokensError, TokenAuthenticator, TokenOwner};
pub use chain::AuthorizationMode;
pub use configuration::ConfigurationError;
pub use files::{AuthenticationFile, AuthorizationFile, ConfigFileError};
pub use front_proxy::RequestHeaders;
pub use oidc::{AuthenticationConfiguration, ClassicProvider, OidcUsers};
pub use rbac::PolicyRule;
pub use request::{Decision, Request, RuleList};
pub use settings::{Anonymous, Authentication, ServiceAccountTokens};
pub use step::AuthorizationStep;
pub use webhook::{
    AuthorizationConfiguration, ReviewVersion, TokenWebhook, WebhookAuthorizer, WebhookSettings,
};

pub(crate) use account::ServiceAccountAuthenticator;
pub(crate) use authenticate::{Authenticator, AuthnStorage};
pub(crate) use configuration::parse_config;
pub(crate) use error_list::format_error_list;
pub(crate) use impersonate::{associated_node, impersonate};
pub(crate) use node::{VertexType, node_identity, visit_pod_references};
pub(crate) use oidc::JwtMetricsCollector;
pub(crate) use start::start;
pub(crate) use step::has_mode;
