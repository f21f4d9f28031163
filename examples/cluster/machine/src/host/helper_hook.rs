//! Records whether this executable can be started in a helper role, such as a pod's shim.

use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) const MISSING: &str = "this program must call `machine::run_helper` or `machine::main` first in `main`, \
    because it is also started as each pod's shim, the CNI plugin and etcdctl";

static IS_INSTALLED: AtomicBool = AtomicBool::new(false);

pub(crate) fn install() {
    IS_INSTALLED.store(true, Ordering::Relaxed);
}

pub(crate) fn is_installed() -> bool {
    IS_INSTALLED.load(Ordering::Relaxed)
}
