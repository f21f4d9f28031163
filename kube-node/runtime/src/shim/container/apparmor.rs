//! The change to a container's AppArmor profile.

use std::fs::File;
use std::io::Write;

use kube_node_host::oci::AppArmor;

use super::{During, Result};

/// A change that is prepared while the host's `/proc` is in sight: the container's could be anything by then.
#[derive(Debug)]
pub(super) struct Change<'a>(Option<(File, &'a str)>);

impl<'a> Change<'a> {
    pub(super) fn prepare(profile: &'a AppArmor) -> Result<Self> {
        let Some(name) = &profile.0 else { return Ok(Self(None)) };
        let file = File::options().write(true).open("/proc/thread-self/attr/apparmor/exec");
        Ok(Self(Some((file.during(|| "open the AppArmor attribute".into())?, name))))
    }

    /// Puts the programs that this process and its children execute from now on under the profile. Only for the process that has prepared it.
    pub(super) fn apply(self) -> Result<()> {
        let Some((mut file, name)) = self.0 else { return Ok(()) };
        file.write_all(format!("exec {name}").as_bytes())
            .during(|| format!("apply AppArmor profile {name:?}"))
    }
}
