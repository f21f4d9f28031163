//! The process's egress selector, from the API server's configuration file.

use std::fmt::Display;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use kube_api::egress::EgressSelector;
use kube_api::internal::EgressType;
use kube_cluster_compose::Failure;
use kube_shared_transport::Dialer;

static IS_FROM_FILE: AtomicBool = AtomicBool::new(false);

/// Applies the configuration in `file`, if any, to this process. Returns the dialer of etcd's proxy, if it has one.
pub fn install_egress_selector(file: Option<&Path>) -> Result<Option<Dialer>, Failure> {
    let Some(file) = file else { return Ok(None) };
    let in_file = |error: &dyn Display| format!("{}: {error}", file.display());

    let text = kube_shared_base::text::read(file).map_err(|error| in_file(&error))?;
    let selector = EgressSelector::from_yaml(&text).map_err(|error| in_file(&error))?;
    selector.install().map_err(|error| in_file(&error))?;
    IS_FROM_FILE.store(true, Ordering::Relaxed);
    Ok(EgressType::Etcd.dialer().cloned())
}

/// Undoes [`install_egress_selector`]. A selector that the program has installed by itself stays.
pub(crate) fn uninstall_egress_selector() {
    if IS_FROM_FILE.swap(false, Ordering::Relaxed) {
        EgressSelector::uninstall();
    }
}
