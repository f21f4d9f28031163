//! The Kubernetes API server as a tower service.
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
//! # What it serves
//! - The API of Kubernetes 1.35, or of a later version ([`Level`]) selected with [`Builder::level`].
//! - Kubernetes' stable kinds, custom resources defined by CRDs, and the embedding application's own kinds
//!   ([`ApiServer::add_kinds`]). All share one code path, with patches, server-side apply, watches, tables,
//!   discovery and OpenAPI.
//! - Aggregated APIs: a service in this process ([`Builder::aggregated`]), or a server behind the Service that an
//!   `APIService` names ([`Builder::proxy_client`]).
//! - Objects, lists and errors as JSON, YAML or Kubernetes' protobuf, whichever the client accepts; request bodies in
//!   all three. Watches do not support YAML, and are also served over WebSockets. As upstream, custom resources have no
//!   protobuf encoding; only their metadata and errors do. [`Config::cbor`] adds CBOR.
//! - Authorization: by default only cluster components and administrators have permissions, see
//!   [`auth::SystemAuthorizer`]. [`Builder::authorization`] enables upstream's authorizers: RBAC and the node
//!   authorizer. [`Builder::authorizers`] also takes ABAC policy files, webhooks and custom authorizers.
//! - Authentication: client certificates, service account tokens, and whatever else [`auth::Authentication`] enables:
//!   bootstrap tokens, OpenID Connect providers and token webhooks.
//! - Audit logging, controlled by an audit policy: see [`audit`].
//! - Traces for an OpenTelemetry collector ([`Builder::tracing`]), an identity Lease ([`Builder::identity_lease`]), and
//!   outbound connections through proxies such as Konnectivity ([`egress`]).
//! - Encryption at rest, with local keys or a KMS provider: [`encrypt`].
//! - API Priority and Fairness (flow schemas and priority levels), once [`Builder::priority_and_fairness`] enables it.
//! - Several API servers on one store, each an endpoint of the `kubernetes` Service: see [`EndpointReconciler`].
//!   They can forward requests for resources that only some of them serve: [`Builder::peer_proxy`].
//! - Cluster IP allocation, single-stack or dual-stack ([`Config::secondary_service_cidr`]), and node port allocation.
//!   Allocations are recorded in the store, so no two servers hand out the same one.
//! - Admission control: quotas, limit ranges, the Pod Security Standards, webhooks and admission policies
//!   ([`admission::AdmissionConfig`]), and custom plugins ([`Builder::admission`], [`Builder::admission_before`]).
//!
//! # Limits
//! - A store that holds a stock Kubernetes cluster is served with upstream's keys and encodings; see
//!   [`Builder::stock_prefix`]. A store that mixes both layouts is rejected.
//! - A request body may take 168 MiB once decoded, and defaulting may add as much again, or 6 MiB of text; anything
//!   larger gets a 413. A 422 lists at most 1,000 errors.
//! - In-flight requests, bodies, patches and data buffered for slow clients are bounded: see [`Config`] for the server
//!   and [`serve::ServeConfig`] for connections. List responses are assembled as they are read, so a client that does
//!   not read costs little.
//! - Webhooks and aggregated API servers are reached at the cluster IP of their Service, so the host needs a Service
//!   proxy, or [`Config::dial_endpoints`].
//! - The only alpha and beta kinds are `MutatingAdmissionPolicy` with its binding (`v1beta1`) and, at 1.35,
//!   `Workload` (`v1alpha1`), which are enabled, and `StorageVersionMigration` (`v1beta1`), which is
//!   disabled: [`kinds::Kinds::configured_at`]. No kind needs one of the [`FeatureGates`].
//! - When a hundred or more watchers receive the same events, events in close succession are batched, so that
//!   writers keep their share of the CPU. The delay is 20 µs for each watcher that a thread has to serve,
//!   four times that while events keep coming, and 800 ms at most.
//! - A watch can start from the events of the last five to ten minutes, within [`Config::watch_ring_bytes`]. Watches
//!   survive a lost connection to the store and can resume after a restart, unless the store has compacted their
//!   revision meanwhile or is restored from a backup.
//! - `meta.k8s.io/v1beta1` is not served as protobuf.
//! - A URL has at most 65,534 bytes, and an HTTP/1.1 request at most 2,000 headers. An object nests at most 120 levels deep, including its `managedFields`,
//!   which record a field 5 levels below its actual depth. A deeper object is rejected with 400, unless it is
//!   already stored, in which case it stays readable and writable.
//! - Protobuf bodies must name their kind.
//!
//! # Differences from upstream
//! - Setting `externalIPs` on a Service requires permission to update `services/status`, which ordinary roles lack:
//!   such addresses can intercept other workloads' traffic. Upstream has an admission plugin against that, disabled by
//!   default.
//! - A streaming session through `nodes/proxy` requires the `create` verb, whatever the method of its handshake: it
//!   gives access to every pod on the node.
//! - Object names that cannot appear in a URL, contain control characters or are longer than 4,096 bytes
//!   are rejected for every kind.
//! - Without [`Config::service_account_key`], creating a pod does not wait for the `default` ServiceAccount,
//!   so a test needs no controller.
//! - A client error gets a 400 or 422 with its cause even where upstream returns 500 or gives no cause, and decoding
//!   errors omit Go's types. A patch with another object's UID is a conflict.
//! - A watch from a `resourceVersion` that the store has not reached gets 410. Upstream waits for that revision, which
//!   after a restore hides all changes until then.
//! - `HEAD` works wherever `GET` does. A body may omit the name and the kind that its URL gives.
//! - List items include their `kind` unless [`Config::omit_list_item_kinds`] is set. Responses to review requests,
//!   such as a TokenReview, have no `managedFields`.
//! - In-process admission plugins see a new object with its UID, its creation time and the name generated from
//!   `generateName`. Mutating webhooks and policies see none of these, as upstream.
//! - On an update, mutating webhooks and policies see the stored UID, creation time and resourceVersion even if the
//!   client omitted them. They also see the name label of a Namespace whose name is generated.
//! - Review requests, such as a TokenReview, reach no webhook in any version; upstream's do before 1.37.
//! - A compressed watch list has only its initial events compressed.
//! - A pod that can be deleted immediately is removed in one write, so watchers see no intermediate version
//!   with a `deletionTimestamp`.
//! - Field errors show structures as JSON, without a diff. Warnings do not depend on the old object.
//! - An empty string gets the field's default even where upstream rejects it. Device selectors are parsed, but not
//!   type-checked.
//! - Pod status validation accepts several addresses of one IP family, duplicate addresses, and a terminated
//!   container that runs again, so that no kubelet gets stuck on a rejected status update.
//! - At 1.35, restart rules on a sidecar container are rejected, as in the upstream release; upstream's early
//!   1.35 builds dropped them instead.
//! - Unknown fields are reported in alphabetical order, not in the order of the body.
//!
//! # The write path
//! Every write takes the same steps, whichever subresource it targets: the body must be of the kind that the URL names
//! (and need not say so) and match that kind's [`schema`], defaults are applied, [`admission`] may mutate it, fields of
//! disabled [`FeatureGates`] are dropped, and fields that the write may not touch are reset. Then the object is
//! validated, cluster IPs and node ports are allocated, admission may reject it, and it is stored unless a concurrent
//! write came first. So stored objects have the types that clients expect, zero values are omitted or written as
//! upstream does, and equivalent bodies yield the same object: an edit that only changes the spelling replaces no pod.
//!
//! As upstream, every write also records the field manager of the fields that it changes (`managedFields`), which is
//! what server-side apply relies on. Admission sees objects without `managedFields`; an object that is too large with
//! them is stored without, unless it was applied. Stored objects that have none get them on their first apply.
//!
//! Pod binding is the only write that skips these steps, since it just sets a few validated strings. A stored
//! object that is malformed, because another writer modified the store, is served unchanged and can be
//! deleted; the next write removes the malformed parts and returns a warning.
//!
//! # Map
//! - [`ApiServer`] is the service, [`Config`] its settings, and [`Error`] its error responses.
//! - The layers, from top to bottom, each using only those below it: `server` (the handler chain and routes),
//!   `extension` (CRDs, aggregation, peers) and `bootstrap`, `registry` (one implementation of each verb), `policy`
//!   ([`auth`], [`admission`], [`audit`], flow control), `catalog` (the currently served kinds,
//!   [`discovery`], [`openapi`]) and `net` ([`serve`], [`node`], webhook calls).
//! - The lowest layers are separate crates, re-exported here: `kube-api-storage` (watch cache, [`request`],
//!   [`encrypt`]), `kube-api-kinds` ([`kinds`], [`table`], [`convert`], server-side apply), `kube-api-schema`
//!   ([`schema`], [`decode`], [`patch`], [`selector`], [`field`]) and `kube-api-pki` ([`pki`], [`token`]).

mod bootstrap;
mod catalog;
mod extension;
mod net;
mod policy;
mod registry;
mod server;
#[cfg(feature = "testing")]
pub mod testing;

pub use bootstrap::advertise::EndpointReconciler;
pub use catalog::{discovery, openapi};
pub use extension::peer::PeerProxyConfig;
pub use kube_api_clock::Clock;
pub use kube_api_http::body::Body;
pub use kube_api_http::config::{Config, Webhooks};
pub use kube_api_http::request;
pub use kube_api_http::user::User;
pub use kube_api_kinds::{convert, kinds, table};
pub use kube_api_pki::{pki, token};
pub use kube_api_schema::Level;
pub use kube_api_schema::error::{Error, FieldConflict, Result, Target};
pub use kube_api_schema::gates::FeatureGates;
pub use kube_api_schema::{decode, field, patch, schema, selector};
pub use kube_api_storage::encrypt;
#[doc(hidden)]
pub use kube_api_storage::stock::peek;
pub use kube_api_trace::TracingConfig;
pub use kube_api_values::quantity;
pub use net::{egress, node, serve};
pub use policy::{admission, audit, auth};
pub use server::{ApiServer, AsUser, Builder, ResponseFuture};

// Dependencies whose types appear in the API.
pub use async_trait::async_trait;
pub use {
    bytes, futures, http, http_body, hyper, ipnet, jiff, kube_store, prometheus_client, rustls, serde_json,
    tokio_util, tower,
};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
