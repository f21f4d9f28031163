//! The thread that controllers work in.
//!
//! They do little for each message, so that to be woken for it, and to hand it to another thread, costs more than the work. The lease and the
//! health checks stay with the program's other threads, however busy this one is, and lists are decoded there.

use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

/// How long messages may gather once all is done. One that comes later is taken at once.
const GATHER: Duration = Duration::from_millis(2);

/// A thread with a runtime of its own. It ends with the value.
pub(crate) struct Thread {
    pub(crate) runtime: Handle,
    _end: DropGuard,
}

impl Thread {
    pub(crate) fn start() -> std::io::Result<Self> {
        #[expect(clippy::disallowed_methods, reason = "tokio's sleep would be woken by each message")]
        let gather = || std::thread::sleep(GATHER);
        let runtime = Builder::new_current_thread().enable_all().on_thread_park(gather).build()?;
        let (handle, end) = (runtime.handle().clone(), CancellationToken::new());
        let ended = end.clone().cancelled_owned();
        std::thread::Builder::new().name("controllers".into()).spawn(move || runtime.block_on(ended))?;
        Ok(Self { runtime: handle, _end: end.drop_guard() })
    }
}
