//! Public crate: a live web view of any Kubernetes cluster. [`Console`] is a [`tower::Service`] over a [`kube::Client`].
//!
//! It explains why an object is not healthy and why a Service does not answer. It does not open a listener, keep
//! state or create objects.
//!
//! ```
//! use kube_console::{Access, Console};
//! use tower::ServiceExt;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let cluster = kube_cluster::TestCluster::builder().start().await?;
//! let console = Console::new(cluster.client(), Access::token("a long random text"));
//! let page = http::Request::get("/").header("host", "localhost:8080").body(String::new())?;
//! assert_eq!(console.oneshot(page).await?.status(), 200);
//! # Ok(())
//! # }
//! ```
//!
//! # Rules
//! - All requests use the client's own permissions. The writes are scale, restart, cordon, uncordon and
//!   delete, each conditional on the UID that the user saw. Editing and terminals are off until
//!   [`Console::with_editor`] and [`Console::with_terminal`].
//! - A diagnosis connects to pods only when the user asks for a probe, and then through `pods/proxy`. Only
//!   [`why::Diagnoser`] can send a request to an ingress controller; the page cannot.
//! - Every request needs an allowed `Host`. API requests and WebSockets also need the token and the page's own
//!   `Origin`. See [`Access`].
//! - Cluster data is rendered as text, under a Content Security Policy that forbids inline scripts and styles.
//! - A Secret's values and annotations are not sent to the browser until the user asks for them.
//! - Pending pods are explained by `kube-sched` with the default profile, whichever scheduler the cluster
//!   runs. Connectivity is evaluated by `kube-netproxy` from NetworkPolicies alone, whichever plugin enforces
//!   them.
//!
//! | module | purpose |
//! |---|---|
//! | `console`, `access` | routing and access control |
//! | `calls` | the page's JSON API at `POST api/NAME`; not a public API |
//! | `diagnosis`, `summary` | pure functions from an object and its related objects to findings and a page |
//! | `driver`, `ingress_client`, [`why`] | the requests that a diagnosis needs; the diagnosis as a report, without the page |
//! | `edit`, `terminal` | merging and comparing edits; the WebSocket relay to `pods/exec` |
//! | `target`, `body`, `feed` | Kubernetes API paths and paginated lists; whole and streaming responses |
//! | `assets/` | the page: ES modules with JSDoc types, served without a build step |

mod access;
mod assets;
mod body;
mod calls;
mod console;
mod diagnosis;
mod driver;
mod edit;
mod error;
mod feed;
mod ingress_client;
mod summary;
mod target;
mod terminal;
pub mod why;

pub use access::Access;
pub use body::Body;
pub use console::Console;

// Dependencies whose types appear in the API.
pub use {bytes, http, kube, tower};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct ReadmeDoctests;
