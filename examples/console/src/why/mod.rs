//! The console's diagnosis without its page, as `cluster why` prints it.
//!
//! ```
//! use kube_console::why::{Diagnoser, Severity};
//!
//! # #[tokio::main(flavor = "current_thread", start_paused = true)]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let cluster = kube_cluster::TestCluster::builder().start().await?;
//! let spec = "{selector: {app: typo}, ports: [{port: 80}]}";
//! cluster.apply(&format!("{{apiVersion: v1, kind: Service, metadata: {{name: web}}, spec: {spec}}}")).await?;
//!
//! let report = Diagnoser::new(cluster.client(), "default").diagnose(&["service/web"]).await?;
//! assert!(report.severity() >= Severity::Warning, "{report}");
//! # Ok(())
//! # }
//! ```

mod diagnoser;
mod error;
mod report;
mod selection;

pub use diagnoser::Diagnoser;
pub use error::DiagnosisError;
pub use report::Report;

pub use crate::diagnosis::Severity;
