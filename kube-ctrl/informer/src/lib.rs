//! What every client of a Kubernetes cluster needs: one watch loop and a cache over it, events, and leader
//! election.
//!
//! A [`Source`] names the objects. [`Source::events`] lists them in pages, watches them, and does both again
//! where a server closes, fails or has forgotten the version. [`Informer`] holds them in memory, with
//! indexes, and [`Known`] as much of them as one wants to know. [`events`] tells people what happened, and [`leader`] sees to it that of several processes one works.
//! Nothing else is written to the cluster.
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
//!         Event::Unreadable(pod) => names.push(format!("{}, whatever it is", pod.key())),
//!         Event::Listed(_) => break,
//!         _ => {}
//!     }
//! }
//! assert_eq!(names, ["shop/broken, whatever it is", "shop/web"]);
//! # }
//! ```
//!
//! # What cannot be read
//! A store may hold objects that their type does not allow. Each is named in a warning, once for each
//! version, and comes as [`Event::Unreadable`]; all others go on. Whoever knows an earlier version keeps that
//! one, since the object is not gone. An [`Informer`] does so; one that it has never been able to read is not
//! among its objects, and [`Informer::unreadable`] has what can still be said of it.
//!
//! # Rules
//! - Every version of an object is decoded once, by the reader that the caller hands in. An [`Informer`] does not
//!   decode what it knows from an earlier list or from the answer to a write, nor what is gone. It decodes several
//!   pages of a list at once, where there are threads for that ([`Source::decoded_on`]).
//! - After a failure the next attempt comes after 50 ms, doubled each time up to 30 s, and up to twice as
//!   long as chance has it. Where a server has forgotten the version, the new list comes after a second at
//!   least.
//! - A kind that the server does not have is no failure: [`Event::Absent`], and it is asked for again at the
//!   same pace. So is one of an alpha or beta version that the client may not read, since a server refuses before it
//!   looks whether it has a kind.
//! - A connection on which nothing comes for 300 s is given up.
//! - Time is tokio's, chance a seed.
//!
//! | module | what it is |
//! |---|---|
//! | `source`, `wire` | what is asked and answered |
//! | `follower`, `pace` | the loop |
//! | `text` | which object a text is ([`Head`]), and what of it is worth decoding ([`Sieve`]) |
//! | `event`, `legible`, `complaints` | what becomes known, and what could not be read |
//! | `informer`, `key` | the cache |
//! | `known` | something done anew whenever anything of all objects changes |
//! | [`events`] | what people are told |
//! | [`leader`] | leader election by Lease |

pub mod events;
pub mod leader;

mod complaints;
mod event;
mod follower;
mod informer;
mod key;
mod known;
mod legible;
mod pace;
mod source;
#[cfg(test)]
mod tests;
mod text;
mod wire;

pub use event::{Event, ReadError, Versioned, decode, decode_metadata};
pub use informer::{Cached, Change, IndexFn, Informer, revision_of};
pub use key::Key;
pub use known::Known;
pub use kube_api_clock::Clock;
pub use legible::Unreadable;
pub use source::{Source, seed_for};
pub use text::{Head, Sieve};
pub use wire::Text;
