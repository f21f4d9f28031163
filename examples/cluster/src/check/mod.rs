//! Checks manifests without a cluster, by sending them to an API server in this process. Requires the `check` feature.
//!
//! The verdicts are the server's: strict field validation, each kind's validation, and admission. The server has a
//! memory store, and neither writes a file nor opens a socket.
//!
//! ```
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! use kube_cluster::check::{self, Config, Manifests};
//!
//! let mut manifests = Manifests::default();
//! manifests.add("web.yaml", "apiVersion: v1\nkind: Service\nmetadata: {name: web}\nspec:\n  ports: [{port: 0}]\n");
//!
//! let report = check::run(&manifests, &Config::default()).await?;
//! assert!(report.has_errors());
//! assert_eq!((report.findings[0].line, report.findings[0].field.as_str()), (5, "spec.ports[0].port"));
//! # Ok(())
//! # }
//! ```
//!
//! | Item | Purpose |
//! |---|---|
//! | [`Manifests`] | Reads files and text into objects that know their lines |
//! | [`run`], [`Report`] | Checks the objects in the order of their dependencies, and the pods of workloads |
//! | [`AdmissionServer`], [`Verdict`] | The server alone, for a caller that builds its own objects |

mod config;
mod document;
mod driver;
pub(crate) mod files;
mod manifests;
mod misspelling;
pub(crate) mod object;
mod order;
mod outline;
mod redact;
mod reference;
mod report;
mod server;
mod verdict;

#[cfg(test)]
mod tests;

pub use config::Config;
#[cfg(feature = "plan")]
pub(crate) use driver::controller_user;
pub use driver::run;
pub use manifests::Manifests;
#[cfg(feature = "cli")]
pub(crate) use report::counted;
pub use report::{Finding, Report, Severity};
pub use server::{AdmissionServer, WriteMode};
pub use verdict::{Message, Verdict};
