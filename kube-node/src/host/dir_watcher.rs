//! Watches a directory with inotify.

use std::os::fd::OwnedFd;
use std::path::Path;

use kube_node_host::sys::{InotifyEvents, inotify};
use tokio::io::unix::AsyncFd;

use crate::{Error, Result};

/// Signals when a file may have changed. It watches the file's directory with inotify, and so also detects
/// rotation.
pub(crate) struct DirWatcher {
    events: AsyncFd<OwnedFd>,
}

impl DirWatcher {
    pub(crate) fn for_file(path: &Path) -> Result<Self> {
        Self::for_dir(path.parent().unwrap_or(path), InotifyEvents::Writes)
    }

    /// Watches a directory for these kinds of events.
    #[expect(deprecated, reason = "an owned descriptor upholds what the unsafe successor asks for")]
    pub(crate) fn for_dir(dir: &Path, kinds: InotifyEvents) -> Result<Self> {
        let events = inotify(dir, kinds)
            .map_err(std::io::Error::from)
            .and_then(AsyncFd::new)
            .map_err(Error::io(format!("watch {}", dir.display())))?;
        Ok(Self { events })
    }

    /// Waits until the directory has changed since the previous call.
    pub(crate) async fn changed(&mut self) -> Result<()> {
        let mut ready = self.events.readable().await.map_err(Error::io("watch a log"))?;

        // Drain the events without parsing them, because the caller rereads the file anyway.
        let mut events = [0_u8; 4096];
        while ready.try_io(|fd| Ok(rustix::io::read(fd.get_ref(), &mut events)?)).is_ok() {}
        Ok(())
    }
}
