//! Adapts a container's OCI spec to a runtime that is itself in a user namespace.

use std::fmt;

use kube_node_host::oci::{NamespaceKind, Spec, User};
use kube_node_host::user_namespace::{IdMap, UserNamespace};

/// A container's user or group that the node's user namespace lacks. `kind` says which of the two it is.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum UnmappedId {
    #[error(
        "{kind} {id} does not exist in this node's user namespace, which has only root: it needs newuidmap and subordinate IDs"
    )]
    OnlyRoot { kind: IdKind, id: u32 },
    #[error("{kind} {id} does not exist in this node's user namespace, whose IDs end at {last}")]
    OutOfRange { kind: IdKind, id: u32, last: u32 },
}

/// Whether an ID is a UID or a GID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IdKind {
    User,
    Group,
}

impl fmt::Display for IdKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::User => "user",
            Self::Group => "group",
        })
    }
}

/// Rejects IDs that the namespace lacks, and changes the mounts that the kernel would refuse.
pub(super) fn adapt(spec: &mut Spec, namespace: &UserNamespace) -> Result<(), UnmappedId> {
    adapt_user(&mut spec.process.user, namespace)?;

    let has_host_pids = !spec.linux.namespaces.iter().any(|namespace| namespace.kind == NamespaceKind::Pid);
    for mount in &mut spec.mounts {
        match mount.kind.as_str() {
            // Only the owner of a PID namespace may mount procfs for it.
            "proc" if has_host_pids => {
                mount.kind = "bind".to_owned();
                mount.source = "/proc".into();
            }
            "devpts" => mount.options.retain(|option| !is_unmapped_group(option, &namespace.gids)),
            _ => {}
        }
    }
    Ok(())
}

fn adapt_user(user: &mut User, namespace: &UserNamespace) -> Result<(), UnmappedId> {
    // With a single ID, all files belong to the container's root, so further groups would grant nothing.
    if !namespace.allows_setgroups {
        user.additional_gids.clear();
    }

    check_id(IdKind::User, user.uid, &namespace.uids)?;
    for gid in &user.additional_gids {
        check_id(IdKind::Group, *gid, &namespace.gids)?;
    }
    check_id(IdKind::Group, user.gid, &namespace.gids)
}

fn check_id(kind: IdKind, id: u32, map: &IdMap) -> Result<(), UnmappedId> {
    if map.contains(id) {
        return Ok(());
    }
    match map.last() {
        0 => Err(UnmappedId::OnlyRoot { kind, id }),
        last => Err(UnmappedId::OutOfRange { kind, id, last }),
    }
}

/// Returns whether a mount option is `gid=GID` for a group that the namespace lacks.
fn is_unmapped_group(option: &str, gids: &IdMap) -> bool {
    let Some(gid) = option.strip_prefix("gid=") else { return false };
    gid.parse().is_ok_and(|gid| !gids.contains(gid))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SINGLE: &str = "0 1000 1";
    const MANY: &str = "0 1000 1\n1 100000 65536";

    /// Returns the supplemental groups that remain.
    fn groups(map: &str, uid: u32, additional_gids: &[u32]) -> Result<Vec<u32>, UnmappedId> {
        let namespace = UserNamespace {
            uids: IdMap::parse(map),
            gids: IdMap::parse(map),
            allows_setgroups: map != SINGLE,
        };
        let mut user = User { uid, gid: 0, additional_gids: additional_gids.to_vec() };
        adapt_user(&mut user, &namespace).map(|()| user.additional_gids)
    }

    #[test]
    fn user_namespace_rejects_unmapped_ids() {
        assert_eq!(groups(SINGLE, 0, &[0, 10]), Ok(vec![]));
        assert_eq!(groups(MANY, 999, &[10]), Ok(vec![10]));
        assert!(groups(SINGLE, 999, &[]).unwrap_err().to_string().contains("needs newuidmap"));
        assert!(
            groups(MANY, 0, &[70_000]).unwrap_err().to_string().starts_with("group 70000 does not exist")
        );
    }

    #[test]
    fn devpts_group_is_dropped_only_if_unmapped() {
        assert!(is_unmapped_group("gid=5", &IdMap::parse(SINGLE)));
        assert!(!is_unmapped_group("gid=5", &IdMap::parse(MANY)));
        assert!(!is_unmapped_group("mode=0620", &IdMap::parse(SINGLE)));
    }
}
