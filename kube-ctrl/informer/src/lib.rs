//! Internal crate, without a stable API: the list-and-watch loop, informer cache, event recording and leader election
//! of every API client. `kube-ctrl` re-exports what a controller needs.
//!
//! It has no work queue and runs no controllers; `kube-ctrl` adds those. Only [`events`] and [`leader`] write to the
//! cluster.
//!
//! # Start here
//! - [`Source`] selects the objects. [`Source::events`] lists them in pages, watches them, and yields each [`Event`]. It
//!   resumes or relists when the server closes the watch, fails, or reports an expired resourceVersion.
//! - [`Informer`] caches the objects by [`Key`], with indexes and change handlers.
//! - [`WatchedMap`] caches only a value derived from each object, for recomputing something on any change.
//! - [`events`] records Kubernetes Events, and [`leader::run`] runs a task while it holds a Lease.
//!
//! ```
//! use futures::StreamExt;
//! use k8s_openapi::api::core::v1::Pod;
//! use kube_ctrl_informer::{Event, Key, Source, decode};
//! # use std::convert::Infallible;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() {
//! # let list = r#"{"kind": "PodList", "metadata": {"resourceVersion": "9"}, "items": [
//! #     {"metadata": {"namespace": "shop", "name": "broken", "resourceVersion": "7"}, "spec": "x"},
//! #     {"metadata": {"namespace": "shop", "name": "web", "resourceVersion": "8"}}]}"#;
//! # let server = tower::service_fn(move |_: http::Request<kube::client::Body>| async move {
//! #     Ok::<_, Infallible>(http::Response::new(http_body_util::Full::new(bytes::Bytes::from(list))))
//! # });
//! # let client = kube::Client::new(server, "default");
//! let mut events = Source::all::<Pod>(client, 7).events(decode::<Pod>);
//! let mut names = Vec::new();
//! loop {
//!     match events.next().await.expect("it never ends") {
//!         Event::Applied(pod) => names.push(Key::of(&pod).to_string()),
//!         Event::Unreadable(pod) => names.push(format!("{} (undecodable)", pod.key())),
//!         Event::Listed(_) => break,
//!         _ => {}
//!     }
//! }
//! assert_eq!(names, ["shop/broken (undecodable)", "shop/web"]);
//! # }
//! ```
//!
//! # Objects that fail to decode
//! The API server may return objects that do not match their Rust type. Each is logged as a warning, once per
//! resourceVersion, and delivered as [`Event::Unreadable`]; other objects are unaffected. Consumers that have
//! an earlier version keep it, since the object still exists, and so does an [`Informer`]. An object that was
//! never decoded is not in the informer's cache; [`Informer::unreadable`] returns the fields that can still
//! be read.
//!
//! # Behaviour
//! - Each version of an object is decoded once, by the caller's decoder. An [`Informer`] skips decoding for versions it
//!   has from an earlier list or a write response, and for deleted objects. It decodes several pages of a list in
//!   parallel if threads are available ([`Source::decoded_on`]).
//! - Retries use exponential backoff from 50 ms to 30 s, with jitter of up to 100 %. After an expired resourceVersion,
//!   the relist waits at least one second. While the server is unreachable, the backoff is at most 2 s.
//! - A kind that the server does not serve is not an error: it yields [`Event::Absent`] and is retried with the same
//!   backoff. So does an alpha or beta kind that the client is forbidden to read, because the server authorizes a
//!   request before it checks that the kind exists.
//! - A connection that is idle for 300 s is dropped.
//! - Time comes from tokio's clock, and randomness from a seed.
//!
//! # Modules
//! Lowest first. A module uses only those before it.
//!
//! | layer | modules | what belongs there |
//! |---|---|---|
//! | values | `key`, `field`, `server_version`, `outage` | object keys, fields that are optional in only some API versions ([`Field`]), the server's version, and which errors mean that it is down |
//! | decoding | `unreadable`, `decode`, `panics`, `text` | JSON to objects, objects that fail to decode or cause a panic, and reading raw JSON without decoding it ([`ObjectIdentity`], [`JsonProjection`]) |
//! | requests | `wire`, `list_body`, `source` | reading and parsing list and watch responses; selectors, page size and timeouts |
//! | list and watch | `backoff`, `warnings`, `reflector`, `event` | when to retry, resume or relist, what is logged, and the stream of events |
//! | caches | `informer`, `watched_map` | indexes, change handlers and read-your-writes consistency |
//! | writers | [`events`], [`leader`] | recording, aggregating and rate-limiting Events; leader election |

pub mod events;
pub mod leader;
pub mod outage;
pub mod panics;

mod backoff;
mod decode;
mod event;
mod field;
mod informer;
mod key;
mod list_body;
mod reflector;
mod server_version;
mod source;
#[cfg(test)]
mod tests;
mod text;
mod unreadable;
mod warnings;
mod watched_map;
mod wire;

pub use decode::{ReadError, decode};
pub use event::{Event, Versioned};
pub use field::Field;
pub use informer::{Cached, Change, IndexFn, Informer, InformerStats, informer_metrics, revision_of};
pub use key::Key;
pub use kube_shared_base::Clock;
pub use kube_shared_base::{Pacer, next_poll};
pub use server_version::ServerVersionCache;
pub use source::{Source, seed_for};
pub use text::{JsonProjection, ObjectIdentity, raw_member};
pub use unreadable::{UndecodableObject, decode_metadata};
pub use watched_map::WatchedMap;
