//! Who asks, and may they.
//!
//! An [`Authorizer`] decides about every request. Without a choice it is the [`SystemAuthorizer`], which knows the cluster's own parts;
//! [`crate::Builder::authorization`] turns on those that a stock server has:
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
//! - Who somebody is says a client certificate, or a bearer token that a service account, a Secret for new nodes, a file ([`StaticTokens`]),
//!   an OpenID Connect provider ([`OidcUsers`]) or another server ([`TokenWebhook`]) knows: see [`Authentication`].
//! - Tokens are kept nowhere but as hashes, and never logged.
//! - A request with `Impersonate-…` headers (`kubectl --as`) is made for whom they name if the caller may `impersonate` all of it, also from
//!   this process.
//! - Who decides stands in one list ([`Builder::authorizers`](crate::Builder::authorizers)), servers that are asked ([`WebhookAuthorizer`])
//!   and authorizers of your own among those above.
//! - A change of a role or binding counts for requests that come some milliseconds later, and needs no restart.
//! - With roles, nobody grants more than they have, unless they may `escalate` or `bind`. Aggregated roles are filled by this server.
//! - With the node authorizer, what the agent of a node writes is checked as well.
//!
//! # Limits
//! - [`AuthenticationFile`] and [`AuthorizationFile`] take effect when they change, and the kubeconfigs that they name are read then; tokens
//!   and rules of other files are read once, at the start. Claims of a token that lie on another server are not fetched.
//! - Servers that are asked are called over https, whose certificates are always checked; a kubeconfig that wants a proxy or a program for
//!   its credentials is refused.
//! - Signatures on the curve P-521 (`ES512`) are not verified.
//! - Of selectors, those of fields reach an authorizer, and those of labels do not.

mod abac;
mod account;
mod authenticate;
mod authorize;
mod bearer;
mod chain;
mod configuration;
mod credential;
mod expression;
mod files;
mod front_proxy;
mod impersonate;
mod node;
mod oidc;
mod question;
pub(crate) mod rbac;
mod rules;
mod settings;
mod start;
mod step;
mod webhook;

pub use abac::AbacAuthorizer;
pub use authorize::{Attributes, Authorizer, Decision, SystemAuthorizer};
pub use bearer::{StaticTokens, StaticTokensError, TokenAuthenticator, TokenOwner};
pub use chain::{AuthorizationMode, UnknownMode};
pub use configuration::ConfigurationError;
pub use files::{AuthenticationFile, AuthorizationFile};
pub use front_proxy::RequestHeaders;
pub use kube_api_storage::user::User;
pub use oidc::{AuthenticationConfiguration, ClassicProvider, OidcUsers};
pub use question::{Question, RuleList, Verdict};
pub use rbac::PolicyRule;
pub use settings::{Anonymous, Authentication, ServiceAccountTokens};
pub use step::AuthorizationStep;
pub use webhook::{
    AuthorizationConfiguration, ReviewVersion, TokenWebhook, UnknownVersion, WebhookAuthorizer,
    WebhookSettings,
};

pub(crate) use account::Tokens;
pub(crate) use authenticate::{Authenticator, Objects};
pub(crate) use impersonate::impersonate;
pub(crate) use node::{What, node_of, of_pod};
pub(crate) use start::start;
pub(crate) use step::has;
