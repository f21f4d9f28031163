//! Upstream's flags that several programs accept, `cluster` among them. A flag of one binary is in `binaries`.
//!
//! | module | purpose |
//! |---|---|
//! | `stock_defaults`, `stock_flags` | parsing, ignored flags and `--stock-defaults` |
//! | `component_gates` | feature gates outside the API server |
//! | `tls_flags`, `serving_flags` | secure serving |
//! | `users`, `authorizers`, `audit_flags`, `encryption` | the API server's authentication, authorization, audit and encryption |

pub mod audit_flags;
pub mod authorizers;
pub(crate) mod component_gates;
pub mod defaulted;
pub mod encryption;
pub mod etcd_flags;
pub(crate) mod files;
pub mod serving_flags;
pub(crate) mod stock_defaults;
pub mod stock_flags;
pub mod tls_flags;
pub mod users;
