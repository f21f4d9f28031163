//! Internal crate, without a stable API: removes credentials from text, for support bundles and diagnoses. It does no I/O.
//!
//! ```
//! let mut redactor = kube_cluster_redact::Redactor::default();
//! redactor.learn("correct horse");
//! assert_eq!(redactor.redact("sent correct horse, token=abc"), "sent <redacted>, token=<redacted>");
//! ```

mod redactor;

pub use redactor::{REDACTED, Redactor};
