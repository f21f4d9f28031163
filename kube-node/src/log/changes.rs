use std::os::fd::OwnedFd;
use std::path::Path;

use kube_node_host::sys::{Events, inotify};
use tokio::io::unix::AsyncFd;

use crate::{Error, Result};

/// Says when a file may have changed: by inotify on its folder, which also sees its rotation.
pub(crate) struct Changes {
    events: AsyncFd<OwnedFd>,
}

impl Changes {
    pub(super) fn of(path: &Path) -> Result<Self> {
        Self::in_folder(path.parent().unwrap_or(path), Events::Writes)
    }

    /// Says when something of these kinds has happened in a folder.
    #[expect(deprecated, reason = "an owned descriptor upholds what the unsafe successor asks for")]
    pub(crate) fn in_folder(folder: &Path, kinds: Events) -> Result<Self> {
        let watch = || AsyncFd::new(inotify(folder, kinds)?);
        let events = watch().map_err(Error::io(format!("watch {}", folder.display())))?;
        Ok(Self { events })
    }

    /// Resolves after something in the folder has changed since the last call.
    pub(crate) async fn next(&mut self) -> Result<()> {
        let seen = async {
            let mut ready = self.events.readable().await?;
            // What the events say does not matter: the caller looks at the file.
            let mut events = [0_u8; 4096];
            while ready.try_io(|fd| Ok(rustix::io::read(fd.get_ref(), &mut events)?)).is_ok() {}
            Ok(())
        };
        seen.await.map_err(Error::io("watch a log"))
    }
}
