//! Switches a container process to its AppArmor profile.

use std::fs::File;
use std::io::Write;

use kube_node_host::oci::Process;

use super::{ErrorContext, Result};

/// A pending AppArmor profile change. It is prepared while the host's `/proc` is visible, because the
/// container's `/proc` is untrusted.
#[derive(Debug)]
pub(super) struct PendingAppArmorTransition<'a>(Option<(File, &'a str)>);

impl<'a> PendingAppArmorTransition<'a> {
    pub(super) fn prepare(process: &'a Process) -> Result<Self> {
        let Some(name) = &process.apparmor_profile else { return Ok(Self(None)) };
        let file = File::options().write(true).open("/proc/thread-self/attr/apparmor/exec");
        Ok(Self(Some((file.during(|| "open the AppArmor attribute".into())?, name))))
    }

    /// Applies the AppArmor profile to every later `exec` by this process and its children. Only the process
    /// that opened the `/proc` attribute file may call it.
    pub(super) fn apply(self) -> Result<()> {
        let Some((mut file, name)) = self.0 else { return Ok(()) };
        file.write_all(format!("exec {name}").as_bytes())
            .during(|| format!("apply AppArmor profile {name:?}"))
    }
}
