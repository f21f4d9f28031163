//! The egress selector configuration.

use std::fmt::Display;
use std::path::Path;

use kube_api::egress::{Dialer, EgressSelector, EgressType};
use kube_cluster_compose::Failure;

use super::flags::read;

/// Applies the configuration in `file`, if any, to this process. Returns the dialer of etcd's proxy, if it has one.
pub fn install_egress_selector(file: Option<&Path>) -> Result<Option<Dialer>, Failure> {
    let Some(file) = file else { return Ok(None) };
    let in_file = |error: &dyn Display| format!("{}: {error}", file.display());
    let selector = EgressSelector::from_yaml(&read(file)?).map_err(|error| in_file(&error))?;
    selector.install().map_err(|error| in_file(&error))?;
    Ok(EgressType::Etcd.dialer().cloned())
}
