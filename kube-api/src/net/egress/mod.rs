//! Egress selectors: the proxies, such as Konnectivity, through which the API server reaches other networks.
//!
//! [`EgressSelector::from_yaml`] reads an `EgressSelectorConfiguration`, and [`EgressSelector::install`] applies it to
//! every API server in the process.

mod config;
mod konnectivity;
mod proxy;
pub(crate) mod selector;

pub(crate) use selector::EgressType;
pub use selector::{AlreadyInstalled, EgressSelector};

pub(crate) use config::EgressSelectorFile;
pub(crate) use proxy::register_metrics;
