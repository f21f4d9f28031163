//! Switches a container process to its AppArmor profile.

use std::fs::File;
use std::io::Write;

use kube_node_host::oci::Process;

use super::{ErrorContext, Result};

/// A pending AppArmor profile change. It is prepared while the host's `/proc` is visible, because the
/// container's `/proc` is untrusted.
#[derive(Debug)]
pub(super) struct PendingAppArmorTransition<'a> {
    attribute: File,
    profile: &'a str,
}

impl<'a> PendingAppArmorTransition<'a> {
    /// Prepares the change, or returns `None` if the process has no AppArmor profile.
    pub(super) fn prepare(process: &'a Process) -> Result<Option<Self>> {
        let Some(profile) = &process.apparmor_profile else { return Ok(None) };
        let attribute = File::options()
            .write(true)
            .open("/proc/thread-self/attr/apparmor/exec")
            .during(|| "open the AppArmor attribute".into())?;
        Ok(Some(Self { attribute, profile }))
    }

    /// Applies the AppArmor profile to every later `exec` by this process and its children. Only the process
    /// that opened the `/proc` attribute file may call it.
    pub(super) fn apply(self) -> Result<()> {
        let Self { mut attribute, profile } = self;
        let command = format!("exec {profile}");
        attribute.write_all(command.as_bytes()).during(|| format!("apply AppArmor profile {profile:?}"))
    }
}
