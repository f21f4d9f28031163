//! The state that belongs to a process, in which a machine may run more than once.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::binaries::kube_apiserver::uninstall_egress_selector;
use crate::{host, role_logs};

static IS_EMBEDDED: AtomicBool = AtomicBool::new(false);
static ACTIVE_RUNS: Mutex<usize> = Mutex::new(0);

/// One run of a machine's components. Runs that overlap share the egress selector and the components' logs.
#[derive(Debug)]
#[non_exhaustive]
pub struct RunGuard;

impl RunGuard {
    /// Forgets the settings of earlier runs.
    #[must_use]
    pub fn begin() -> Self {
        let mut runs = ACTIVE_RUNS.lock();
        // At the end of a run, this could let a last task bypass the proxy.
        if *runs == 0 {
            uninstall_egress_selector();
        }
        *runs += 1;

        host::unpin_node_ip();
        Self
    }
}

impl Drop for RunGuard {
    fn drop(&mut self) {
        let mut runs = ACTIVE_RUNS.lock();
        *runs -= 1;
        if *runs == 0 {
            role_logs::close();
        }
    }
}

/// Records that the terminal and `main` belong to a program that embeds the components.
pub fn set_embedded() {
    IS_EMBEDDED.store(true, Ordering::Relaxed);
}

/// Whether [`set_embedded`] was called.
pub fn is_embedded() -> bool {
    IS_EMBEDDED.load(Ordering::Relaxed)
}

/// Reports a setting that has no effect.
#[expect(clippy::print_stderr, reason = "logs may not be set up yet, and a user should see it in any case")]
pub(crate) fn note(text: &str) {
    if is_embedded() { tracing::warn!("{text}") } else { eprintln!("note: {text}") }
}
