//! The Kubernetes API server as a tower service.
//!
//! It keeps objects in a [`kube_store::Store`] and serves them to everybody else: controllers, the scheduler
//! and the agents of nodes are its clients. It owns no listener; [`serve`] has the glue for one.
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
//! - Kubernetes' stable kinds, those that a CustomResourceDefinition makes, and a program's own
//!   ([`ApiServer::add_kinds`]). All go one way, with patches, server-side apply, watches, tables, discovery
//!   and OpenAPI.
//! - APIs that others answer for: a service in this process ([`Builder::aggregated`]), or a server behind a
//!   Service that an `APIService` names ([`Builder::proxy_client`]).
//! - Objects, lists and errors as JSON, YAML and Kubernetes' protobuf, whichever the client asks for; bodies in
//!   all three. Watches have no YAML, and also come over WebSockets.
//!   Custom resources have no protobuf, as upstream; only their metadata and
//!   what is wrong has. [`Config::cbor`] adds CBOR.
//! - Rights: without a choice only the cluster's own parts and administrators have any, see
//!   [`auth::SystemAuthorizer`]. [`Builder::authorization`] turns on what a stock server has: roles and
//!   bindings (RBAC) and the node authorizer. [`Builder::authorizers`] also takes rules in a file (ABAC), other
//!   servers, and authorizers of a program's own.
//! - Users: whoever shows a client certificate or a service account's token, and whom else
//!   [`auth::Authentication`] names: new nodes, users of OpenID Connect providers and of other servers.
//! - An audit log of who did what, by a policy: [`audit`].
//! - Encryption at rest, with keys of its own or of a key management service: [`encrypt`].
//! - Who is answered first when there is much to do: flow schemas and priority levels, once
//!   [`Builder::priority_and_fairness`] turns them on.
//! - Several servers over one store, each of which the Service `kubernetes` leads to: [`EndpointReconciler`].
//! - Addresses for Services, of one IP family or both ([`Config::secondary_service_cidr`]), and ports of nodes. The
//!   store says who has which, so no two servers give out the same.
//! - What writes have to keep to: quotas, limit ranges, the pod security standards, webhooks and admission
//!   policies ([`admission::AdmissionConfig`]), and steps of a program's own ([`Builder::admission`],
//!   [`Builder::admission_before`]).
//!
//! # Limits
//! - A store with a stock cluster's objects is refused before the first write: keys and encoding differ from upstream's.
//! - A body may take 168 MiB once it is decoded, and defaults may add as much, or 6 MiB of text; more is answered with 413. A 422
//!   names at most 1,000 errors.
//! - Requests in flight, bodies, patches and what waits for a slow client are bounded: see [`Config`] for the
//!   server and [`serve::ServeConfig`] for connections. Lists are put together while they are read, so that a
//!   client that does not read costs little.
//! - Webhooks and aggregated servers are reached at the cluster address of their Service, so that the machine
//!   needs a proxy for Services, or [`Config::dial_endpoints`].
//! - Of kinds that are not stable there are `MutatingAdmissionPolicy` with its binding (`v1beta1`) and
//!   `Workload` (`v1alpha1`), which are on, and `StorageVersionMigration` (`v1beta1`), which is off:
//!   [`kinds::Kinds::configured`]. [`FeatureGates`] decide about fields alone: a gate that only loosens a check upstream,
//!   as `HPAScaleToZero`, is not there, and a kind needs no gate.
//! - Where a hundred or more watchers want the same changes, those that follow each other closely are sent together, so that
//!   writers keep their share of the processors: 20 µs later for each watcher that a thread has to serve, and four times that while changes
//!   keep coming, 800 ms at most.
//! - A watch can start from the changes of the last five to ten minutes, within [`Config::watch_ring_bytes`]. Watches outlive a lost
//!   connection to the store, unless that has forgotten their revision meanwhile or comes back from a backup.
//! - Servers have no Lease that names them, and tables are `meta.k8s.io/v1` alone; a `Scale` has none.
//! - Protobuf bodies have to name their kind.
//!
//! # Where a stock server answers otherwise
//! - Whoever gives a Service `externalIPs` needs the right to update `services/status`, as ordinary roles do not have it: they draw
//!   the traffic of others. Upstream has a plugin against that, which is off.
//! - A session through `nodes/proxy` takes the right to `create`, whatever the method of its handshake: it leads into every pod there.
//! - Names that no address can have, with control characters or of more than 253, are refused for every kind.
//! - Without [`Config::service_account_key`] a pod does not wait for the account `default`, so that a test needs no controller.
//! - A client's mistake gets 400 or 422 with its cause also where upstream answers 500 or names none, and errors of decoding leave out
//!   Go's types. A patch with another object's uid is a conflict.
//! - `HEAD` works wherever `GET` does. A body may leave out the name and the kind that its address says.
//! - Items of lists name their kind, since they are the stored bytes. Answers to reviews have no `managedFields`.
//! - Admission sees a new object with its generated name and its uid, and cannot change them.
//! - A pod that nothing keeps goes in one write: watchers see no version of it with a `deletionTimestamp` before.
//! - Complaints show structures as JSON, without a diff. Warnings do not depend on what an object was before.
//! - An empty text gets the field's default also where upstream refuses it. Selectors of devices are parsed, not checked for types.
//! - So that no agent gets stuck, a status may have several addresses of one family, one address twice, and a container that runs again.
//! - The generation counts changes outside metadata and status, also for Deployments and EndpointSlices. The server does not
//!   fill in a volume's `lastPhaseTransitionTime`.
//! - Restart rules of a sidecar are refused, as the release does; early builds of 1.35 dropped them.
//! - Unknown fields are named in the order of the alphabet, and not in that of the body.
//!
//! # A write's way
//! Every write takes the same steps, whatever part of an object it is about: the body is of the kind that the
//! address names (and need not say so), it has the shape of that kind ([`schema`]), defaults are filled in,
//! [`admission`] may change it, the fields of [`FeatureGates`] that are off go, what the write may not touch is
//! restored, and then the object is validated, admission may refuse it, addresses and ports are allocated, and it
//! is stored if nobody was faster. So what is stored has the types that clients expect, zeros are left out or written as upstream does, and texts
//! that mean the same are the same object: an edit that only spells things differently replaces no pod.
//!
//! Every write also notes who owns the fields that it changes (`managedFields`), as upstream does, and so
//! configurations can be applied on the server's side. Admission decides about objects without these notes;
//! an object that is too large with them is stored without, unless somebody applied it. Stored objects that
//! have none get them when somebody first applies a configuration.
//!
//! Only the binding of a pod does not lead the stored object through these steps again: it sets a few checked
//! texts. A stored object that is malformed all the same, since something else wrote into the store, is
//! served as it is, and can be deleted; the next write takes out what is malformed, and says so in a warning.
//!
//! # Map
//! - [`ApiServer`] is the service, [`Config`] its settings, [`Error`] what it answers when something is wrong.
//! - Its layers, top down, each of which uses only those below: `server` (a request's steps, routes), `extension` (CRDs, aggregation) and
//!   `bootstrap`, `registry` (one implementation of each verb), `policy` ([`auth`], [`admission`], [`audit`], flow control), `catalog`
//!   (the kinds served now, [`discovery`], [`openapi`]) and `net` ([`serve`], [`node`], webhook calls).
//! - Below those are crates, re-exported here: `kube-api-storage` (watch cache, [`request`], [`encrypt`]), `kube-api-kinds` ([`kinds`],
//!   [`table`], [`convert`], server-side apply), `kube-api-schema` ([`schema`], [`decode`], [`patch`], [`selector`], [`field`]) and
//!   `kube-api-pki` ([`pki`], [`token`]).

mod bootstrap;
mod catalog;
mod extension;
mod net;
mod policy;
mod registry;
mod server;

pub use bootstrap::advertise::EndpointReconciler;
pub use catalog::{discovery, openapi};
pub use kube_api_clock::Clock;
pub use kube_api_kinds::{convert, kinds, table};
pub use kube_api_pki::{pki, token};
pub use kube_api_schema::error::{Error, FieldConflict, Result, Target};
pub use kube_api_schema::gates::FeatureGates;
pub use kube_api_schema::{decode, field, patch, schema, selector};
pub use kube_api_storage::body::Body;
pub use kube_api_storage::config::{Config, Webhooks};
pub use kube_api_storage::user::User;
pub use kube_api_storage::{encrypt, request};
pub use kube_api_values::quantity;
pub use net::{node, serve};
pub use policy::{admission, audit, auth};
pub use server::{ApiServer, AsUser, Builder, ResponseFuture};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
