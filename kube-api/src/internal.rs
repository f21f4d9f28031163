//! Not an API: items for the crates that are released together with this one.

pub use crate::net::egress::selector::EgressType;
pub use crate::net::outbound::ClientRequestRecorder;
pub use crate::net::serve::process_metrics::write_process_metrics;
pub use crate::policy::admission::pod_security::is_pod_security_violation;
pub use crate::policy::admission::priority::is_missing_priority_class;
pub use crate::policy::admission::quota::{QuotaError, QuotaLedger};
pub use crate::policy::admission::recorder::AuditAnnotations;
pub use crate::policy::admission::runtime_class::is_missing_runtime_class;
pub use crate::policy::audit::log::VersionedLogDefaults;
pub use crate::server::BuilderExt;
