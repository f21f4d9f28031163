//! Items that only the other crates of `kube-cluster` use. They are not API.

pub use crate::backends::policy_check::PolicyCheck;
pub use crate::config::ForwardedPort;
pub use crate::controller::driver::{with_forwarded_ports, with_policy_check};
pub use crate::resources::crds::REVISION_ANNOTATION as GATEWAY_CRD_REVISION_ANNOTATION;
