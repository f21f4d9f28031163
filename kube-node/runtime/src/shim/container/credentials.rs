//! Sets the user, groups and capabilities of a container process.

use kube_node_host::oci::{Capabilities, Process, User};
use kube_node_host::user_namespace::UserNamespace;
use rustix::process::{Gid, Uid};
use rustix::thread::{
    CapabilitySet, CapabilitySets, capability_is_in_bounding_set, clear_ambient_capability_set,
    configure_capability_in_ambient_set, remove_capability_from_bounding_set, set_capabilities,
    set_keep_capabilities, set_no_new_privs, set_thread_groups, set_thread_res_gid, set_thread_res_uid,
};

use super::{ErrorContext, Result, SetupError};

/// Switches to the process's user and groups and drops all capabilities it was not granted, except `kept`,
/// which lasts until `exec`.
pub(super) fn apply(process: &Process, kept: CapabilitySet) -> Result<()> {
    let mut desired = ProcessCapabilities::parse(&process.capabilities)?;
    desired.sets.effective |= kept;
    desired.sets.permitted |= kept;

    // The order matters: shrinking the bounding set and changing IDs need capabilities that the last step drops.
    limit_bounding_set(desired.bounding).during(|| "limit capabilities".into())?;

    // Without `PR_SET_KEEPCAPS`, leaving UID 0 would clear the permitted set.
    set_keep_capabilities(true).during(|| "keep capabilities".into())?;
    switch_user(&process.user).during(|| "change user".into())?;
    set_keep_capabilities(false).during(|| "keep capabilities".into())?;

    if process.no_new_privileges {
        set_no_new_privs(true).during(|| "set no_new_privs".into())?;
    }
    set_capabilities(None, desired.sets).during(|| "set capabilities".into())?;
    clear_ambient_capability_set().during(|| "set ambient capabilities".into())?;
    for (_, capability) in desired.ambient.iter_names() {
        configure_capability_in_ambient_set(capability, true).during(|| "set ambient capabilities".into())?;
    }
    Ok(())
}

/// Drops the capabilities that [`apply`] kept beyond those granted to the container process.
pub(super) fn drop_kept_capabilities(process: &Process) -> Result<()> {
    let desired = ProcessCapabilities::parse(&process.capabilities)?;
    set_capabilities(None, desired.sets).during(|| "set capabilities".into())
}

fn limit_bounding_set(desired: CapabilitySet) -> rustix::io::Result<()> {
    for (_, capability) in CapabilitySet::all().iter_names() {
        // Querying the bounding set fails for a capability that this kernel does not know, which no process
        // can hold anyway.
        if !desired.contains(capability) && capability_is_in_bounding_set(capability) == Ok(true) {
            remove_capability_from_bounding_set(capability)?;
        }
    }
    Ok(())
}

fn switch_user(user: &User) -> rustix::io::Result<()> {
    let uid = Uid::from_raw(user.uid);
    let gid = Gid::from_raw(user.gid);
    let groups: Vec<Gid> = user.additional_gids.iter().map(|gid| Gid::from_raw(*gid)).collect();
    if UserNamespace::current().is_none_or(|node| node.allows_setgroups) {
        set_thread_groups(&groups)?;
    }
    set_thread_res_gid(gid, gid, gid)?;
    set_thread_res_uid(uid, uid, uid)
}

#[derive(Debug, PartialEq, Eq)]
struct ProcessCapabilities {
    bounding: CapabilitySet,
    ambient: CapabilitySet,
    sets: CapabilitySets,
}

impl ProcessCapabilities {
    fn parse(names: &Capabilities) -> Result<Self> {
        Ok(Self {
            bounding: parse(&names.bounding)?,
            ambient: parse(&names.ambient)?,
            sets: CapabilitySets {
                effective: parse(&names.effective)?,
                permitted: parse(&names.permitted)?,
                inheritable: parse(&names.inheritable)?,
            },
        })
    }
}

fn parse(names: &[String]) -> Result<CapabilitySet> {
    let mut set = CapabilitySet::empty();
    for name in names {
        let Some(capability) = name.strip_prefix("CAP_").and_then(CapabilitySet::from_name) else {
            return Err(SetupError::UnknownCapability { name: name.clone() });
        };
        set |= capability;
    }
    Ok(set)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn capability_names_parse_and_unknown_names_fail() {
        let names = ["CAP_CHOWN", "CAP_KILL"].map(str::to_owned);
        assert_eq!(parse(&names).unwrap(), CapabilitySet::CHOWN | CapabilitySet::KILL);
        assert!(parse(&["CAP_FLY".to_owned()]).is_err());
        assert!(parse(&["CHOWN".to_owned()]).is_err());
    }
}
