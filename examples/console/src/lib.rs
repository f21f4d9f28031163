//! A live web view of any Kubernetes cluster: [`Console`] is a [`tower::Service`] over a [`kube::Client`].
//!
//! It does not listen, keep state, create or edit objects, or open shells.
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
//! - Everything is done with the client's own permissions. The only writes are scale, restart, cordon, uncordon and delete, each
//!   on the UID that the user has seen.
//! - Every request needs an allowed `Host`; every call also the token and the page's own `Origin`. See [`Access`].
//! - What comes from the cluster is shown as text, under a Content Security Policy without inline scripts.
//! - The values of a Secret, and its annotations, do not reach the browser until the user asks for them.
//! - Why a pod is pending is decided by `kube-sched` with the default profile, whatever scheduler the cluster runs. Whether a connection is
//!   allowed is decided by `kube-netproxy` from NetworkPolicies alone, whatever enforces them.
//!
//! | module | purpose |
//! |---|---|
//! | `console`, `access` | routes, and who may use them |
//! | `calls` | what the page asks, as `POST api/NAME` with JSON; not a public API |
//! | `target`, `feed` | paths and paged lists of the Kubernetes API; answers that stream |
//! | `assets/` | the page: ES modules with JSDoc types, served as they are |

mod access;
mod assets;
mod calls;
mod console;
mod error;
mod feed;
mod target;

pub use access::Access;
pub use console::{Body, Console};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
