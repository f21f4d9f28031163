//! The host and the process that a component runs in.
//!
//! | module | purpose |
//! |---|---|
//! | `privileges`, `home` | root, the user who ran sudo, and `~` in paths |
//! | `host` | host name, node IP and resource limits |
//! | `systemd` | readiness and watchdog notifications |
//! | `allocator`, `tls_provider`, `egress` | process-wide defaults |
//! | `process_state` | resets that state between the runs of a machine |

pub(crate) mod allocator;
pub(crate) mod egress;
pub mod home;
pub mod host;
pub(crate) mod privileges;
pub mod process_state;
pub mod systemd;
pub(crate) mod tls_provider;
