//! Public crate: the Kubernetes API server as a tower service.
//!
//! The server keeps objects in a [`kube_store::Store`] and serves them to every other component: controllers,
//! the scheduler and kubelets are its clients. It owns no listener; [`serve`] connects it to one.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use std::sync::Arc;
//!
//! use k8s_openapi::api::core::v1::Namespace;
//! use kube_api::{ApiServer, User};
//!
//! let server = ApiServer::builder(Arc::new(kube_store::MemoryStore::new())).build().await?;
//! let client = kube::Client::new(server.as_user(User::admin()), "default");
//! let namespace = kube::Api::<Namespace>::all(client).get("kube-system").await?;
//! assert!(namespace.metadata.uid.is_some());
//! # Ok(())
//! # }
//! ```
//!
//! # Start here
//! - [`ApiServer`] is the service. [`Builder`] creates it over a store, with a [`Config`].
//! - [`ApiServer::as_user`] gives an in-process client the identity of a [`User`]; [`serve`] serves HTTPS.
//! - [`Kind::of`](kinds::Kind::of) serves your own Rust type as a kind.
//! - [`Error`] is an error response, and [`BuildError`] the reason why a server does not start.
//!
//! # What it serves
//! - The API of Kubernetes 1.37, or of an earlier version ([`Level`]) selected with [`Builder::level`]. A store that has
//!   objects keeps its version.
//! - Kubernetes' stable kinds, custom resources defined by CRDs, and the embedding application's own kinds
//!   ([`ApiServer::add_kinds`]). All share one code path, with patches, server-side apply, watches, tables,
//!   discovery and OpenAPI.
//! - Aggregated APIs: a service in this process ([`Builder::aggregated`]), or a server behind the Service that an
//!   `APIService` names ([`Builder::proxy_client`]).
//! - Objects, lists and errors as JSON, YAML or Kubernetes' protobuf, whichever the client accepts; request bodies in
//!   all three. Watches do not support YAML, and are also served over WebSockets. As upstream, custom resources have no
//!   protobuf encoding; only their metadata and errors do. [`Config::cbor`] adds CBOR.
//! - Authorization: by default only administrators have permissions, see
//!   [`auth::SystemAuthorizer`]. [`Builder::authorization`] enables upstream's authorizers: RBAC and the node
//!   authorizer. [`Builder::authorizers`] also takes ABAC policy files, webhooks and custom authorizers.
//! - Authentication: client certificates, service account tokens, and whatever else [`auth::Authentication`] enables:
//!   bootstrap tokens, OpenID Connect providers and token webhooks.
//! - Audit logging, controlled by an audit policy: see [`audit`].
//! - Traces for an OpenTelemetry collector ([`Builder::tracing`]), an identity Lease ([`Builder::identity_lease`]), and
//!   outbound connections through proxies such as Konnectivity ([`egress`]).
//! - Encryption at rest, with local keys or a KMS provider: [`encrypt`].
//! - API Priority and Fairness (flow schemas and priority levels), and limits on each client's memory. Only
//!   [`ApiServer::as_component`] bypasses them.
//! - Compaction of the store's history: [`Config::compaction_interval`].
//! - Several API servers on one store, each an endpoint of the `kubernetes` Service: see [`EndpointReconciler`].
//!   They can forward requests for resources that only some of them serve: [`Builder::peer_proxy`].
//! - Cluster IP allocation, single-stack or dual-stack ([`Config::secondary_service_cidr`]), and node port allocation.
//!   Allocations are recorded in the store, so no two servers hand out the same one.
//! - Admission control: quotas, limit ranges, the Pod Security Standards, webhooks and admission policies
//!   ([`admission::AdmissionConfig`]), and custom plugins ([`Builder::admission`], [`Builder::admission_before`]).
//!
//! [`Config`] and [`serve::ServeConfig`] bound requests and connections.
//!
//! # Extending it
//! Each of these traits has an example. The `testing` feature adds the `testing` module, for their implementers.
//!
//! | to | implement |
//! |---|---|
//! | accept your own bearer tokens | [`auth::TokenAuthenticator`] |
//! | decide who may do what | [`auth::Authorizer`] |
//! | change or reject writes | [`admission::Admission`] |
//! | run a webhook without a listener | [`admission::InProcessWebhook`] |
//! | add defaults and validation to a kind | [`kinds::Strategy`] |
//! | convert between the versions of a kind | [`convert::Converter`] |
//! | receive audit events | [`audit::AuditSink`] |
//! | reach kubelets in your own way | [`node::NodeConnector`] |
//!
//! # The write path
//! Every write takes the same steps, whichever subresource it targets: the body must be of the kind that the URL names
//! (and need not say so) and match that kind's schema, defaults are applied, [`admission`] may mutate it, fields of
//! disabled [`FeatureGates`] are dropped, and fields that the write may not touch are reset. Then the object is
//! validated, cluster IPs and node ports are allocated, admission may reject it, and it is stored unless a concurrent
//! write came first. So stored objects have the types that clients expect, zero values are omitted or written as
//! upstream does, and equivalent bodies yield the same object: an edit that only changes the spelling replaces no pod.
//!
//! As upstream, every write also records the field manager of the fields that it changes (`managedFields`), which is
//! what server-side apply relies on. An object that is too large with them is stored without, unless it was applied.
//! Stored objects that have none get them on their first apply.
//!
//! Pod binding is the only write that skips these steps, since it just sets a few validated strings. A stored
//! object that is malformed, because another writer modified the store, is served unchanged and can be
//! deleted; the next write removes the malformed parts and returns a warning.
//!
//! # Map
//! The layers, lowest first. Each uses only earlier ones.
//!
//! | layer | what belongs there |
//! |---|---|
//! | `kube-api-schema` | schemas, encodings, patches and errors: [`field`] |
//! | `kube-api-kinds` | each kind's defaults, validation and columns, and server-side apply: [`kinds`], [`convert`] |
//! | `kube-api-http` | [`Config`], [`User`], and the parsing of a [`request`] |
//! | `kube-api-storage` | storage keys, the watch cache, response encodings, [`encrypt`] |
//! | `kube-api-pki` | certificates ([`pki`]) and service account tokens ([`token`]) |
//! | `net` | the listener ([`serve`]), connections to kubelets ([`node`]), webhook calls, [`egress`] |
//! | `catalog` | the currently served kinds and their caches, discovery and OpenAPI |
//! | `policy` | [`auth`], [`admission`], [`audit`] and flow control |
//! | `registry` | one implementation of each verb, shared by all kinds |
//! | `bootstrap` | the objects that a new cluster starts with |
//! | `extension` | APIs that come and go at runtime: CRDs, aggregation, peers |
//! | `server` | the [`Builder`], the handler chain and the routes |
//!
//! The first five are internal crates. This one re-exports what you need of them.

mod bootstrap;
mod catalog;
mod exports;
mod extension;
#[doc(hidden)]
pub mod internal;
mod net;
mod policy;
mod registry;
mod server;
#[cfg(feature = "testing")]
pub mod testing;

pub use exports::{convert, encrypt, field, kinds, pki, request, token};
pub use extension::peer::PeerProxyConfig;
pub use kube_api_http::body::Body;
pub use kube_api_http::config::{Config, Webhooks};
pub use kube_api_http::user::User;
pub use kube_api_http::{BuildError, EndpointReconciler};
pub use kube_api_schema::Level;
pub use kube_api_schema::error::{Error, FieldConflict, Result, Target};
pub use kube_api_schema::gates::FeatureGates;
pub use kube_shared_base::Clock;
pub use kube_shared_telemetry::trace::{ConfigError as TracingConfigError, TracingConfig};
pub use net::{egress, node, serve};
pub use policy::{admission, audit, auth};
pub use server::{ApiServer, AsUser, Builder};

// Dependencies whose types appear in the API.
pub use async_trait::async_trait;
pub use {
    bytes, futures, http, http_body, hyper, ipnet, jiff, kube_store, prometheus_client, rustls, serde_json,
    tokio_util, tower,
};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
