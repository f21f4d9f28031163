//! Users and groups of an image, looked up in its `/etc/passwd` and `/etc/group`.

use std::path::{Path, PathBuf};

use kube_node_seam::ContainerSecurity;

use super::image_file;

/// The user, groups and home directory of a container's process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ResolvedContainerUser {
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// The supplementary groups, sorted. They include `gid`.
    pub(super) groups: Vec<u32>,
    pub(super) home: String,
}

/// A user or group that a container cannot run as.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum IdentityError {
    #[error("{0} is not a user or group id")]
    InvalidId(i64),
    #[error("unable to find user {0}: no matching entries in passwd file")]
    UnknownUser(String),
    #[error("unable to find group {0}: no matching entries in group file")]
    UnknownGroup(String),
}

/// Resolves a container's UID, GID, groups and home directory from the security context and the image's user
/// (`user[:group]`, as names or IDs). `layers` are the image's layer directories, topmost first.
pub(super) fn resolve(
    security: &ContainerSecurity,
    image_user: &str,
    layers: &[PathBuf],
) -> Result<ResolvedContainerUser, IdentityError> {
    // An image need not have these files. Numeric IDs work without them.
    let passwd_file = image_file::read(layers, Path::new("/etc/passwd")).unwrap_or_default();
    let group_file = image_file::read(layers, Path::new("/etc/group")).unwrap_or_default();

    // The image's group applies only together with the image's user.
    let (user, image_group) = if let Some(uid) = security.run_as_user {
        (uid.to_string(), None)
    } else if let Some(name) = &security.run_as_username {
        (name.clone(), None)
    } else if let Some((user, group)) = image_user.split_once(':') {
        (user.to_owned(), Some(group))
    } else {
        (image_user.to_owned(), None)
    };

    let entry = find_user(&passwd_file, &user)?;
    let gid = match (security.run_as_group, image_group) {
        (Some(gid), _) => checked_id(gid)?,
        (None, Some(name)) => find_group(&group_file, name)?,
        (None, None) => entry.gid,
    };

    let mut groups = if security.strict_groups { Vec::new() } else { memberships(&group_file, entry.name) };
    // Add the primary GID to the supplementary groups. Otherwise a setgid binary could drop the group and
    // bypass permissions that deny it access (CVE-2023-25173).
    groups.push(gid);
    for extra in &security.supplemental_groups {
        groups.push(checked_id(*extra)?);
    }
    groups.sort_unstable();
    groups.dedup();

    Ok(ResolvedContainerUser { uid: entry.uid, gid, groups, home: entry.home.to_owned() })
}

/// A line of `/etc/passwd`.
struct PasswdEntry<'a> {
    name: &'a str,
    uid: u32,
    gid: u32,
    home: &'a str,
}

impl<'a> PasswdEntry<'a> {
    /// Parses `NAME:PASSWORD:UID:GID[:COMMENT:HOME:SHELL]`.
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split(':');
        let name = fields.next()?;
        let _password = fields.next()?;
        let uid = fields.next()?.parse().ok()?;
        let gid = fields.next()?.parse().ok()?;
        let _comment = fields.next();
        let home = fields.next().filter(|home| !home.is_empty()).unwrap_or("/");
        Some(Self { name, uid, gid, home })
    }
}

/// A line of `/etc/group`.
struct GroupEntry<'a> {
    gid: u32,
    /// The names of the members, separated by commas.
    members: &'a str,
}

impl<'a> GroupEntry<'a> {
    /// Parses `NAME:PASSWORD:GID[:MEMBERS]`.
    fn parse(line: &'a str) -> Option<Self> {
        let mut fields = line.split(':').skip(2);
        let gid = fields.next()?.parse().ok()?;
        let members = fields.next().unwrap_or_default();
        Some(Self { gid, members })
    }
}

fn checked_id(value: i64) -> Result<u32, IdentityError> {
    u32::try_from(value).map_err(|_| IdentityError::InvalidId(value))
}

/// Looks up a user by name or UID. An empty name means root, and a UID needs no entry.
fn find_user<'a>(passwd_file: &'a str, user: &str) -> Result<PasswdEntry<'a>, IdentityError> {
    let mut entries = passwd_file.lines().filter_map(PasswdEntry::parse);
    let uid: Option<u32> = if user.is_empty() { Some(0) } else { user.parse().ok() };
    match uid {
        Some(uid) => {
            let entry = entries.find(|entry| entry.uid == uid);
            Ok(entry.unwrap_or(PasswdEntry { name: "", uid, gid: 0, home: "/" }))
        }
        None => {
            let entry = entries.find(|entry| entry.name == user);
            entry.ok_or_else(|| IdentityError::UnknownUser(user.to_owned()))
        }
    }
}

/// Returns the GID of a group that is given by name or GID.
fn find_group(group_file: &str, name: &str) -> Result<u32, IdentityError> {
    if let Ok(gid) = name.parse() {
        return Ok(gid);
    }

    let line = group_file.lines().find(|line| line.split(':').next() == Some(name));
    match line.and_then(GroupEntry::parse) {
        Some(entry) => Ok(entry.gid),
        None => Err(IdentityError::UnknownGroup(name.to_owned())),
    }
}

/// Returns the groups that list `user` as a member.
fn memberships(group_file: &str, user: &str) -> Vec<u32> {
    // A UID without an entry has no name, which would match every group without members.
    if user.is_empty() {
        return Vec::new();
    }

    group_file
        .lines()
        .filter_map(GroupEntry::parse)
        .filter(|entry| entry.members.split(',').any(|member| member == user))
        .map(|entry| entry.gid)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34:web:/srv:/bin/false\n";
    const GROUP: &str = "root:x:0:\nweb:x:34:\nlogs:x:50:web,other\n";

    fn check(security: ContainerSecurity, image_user: &str) -> Result<ResolvedContainerUser, IdentityError> {
        let layer = tempfile::tempdir().unwrap();
        std::fs::create_dir(layer.path().join("etc")).unwrap();
        std::fs::write(layer.path().join("etc/passwd"), PASSWD).unwrap();
        std::fs::write(layer.path().join("etc/group"), GROUP).unwrap();
        resolve(&security, image_user, &[layer.path().join("no such layer"), layer.path().to_owned()])
    }

    fn identity(uid: u32, gid: u32, groups: &[u32], home: &str) -> ResolvedContainerUser {
        ResolvedContainerUser { uid, gid, groups: groups.to_vec(), home: home.to_owned() }
    }

    #[test]
    fn image_user_resolves_by_name_or_uid() {
        assert_eq!(check(ContainerSecurity::default(), ""), Ok(identity(0, 0, &[0], "/root")));
        assert_eq!(check(ContainerSecurity::default(), "web"), Ok(identity(33, 34, &[34, 50], "/srv")));
        assert_eq!(check(ContainerSecurity::default(), "33:logs"), Ok(identity(33, 50, &[50], "/srv")));
        assert_eq!(check(ContainerSecurity::default(), "1234"), Ok(identity(1234, 0, &[0], "/")));
        assert!(check(ContainerSecurity::default(), "nobody").is_err());
    }

    #[test]
    fn security_context_overrides_image_user() {
        let security = ContainerSecurity {
            run_as_user: Some(33),
            run_as_group: Some(7),
            supplemental_groups: vec![2000],
            ..ContainerSecurity::default()
        };
        assert_eq!(check(security.clone(), "root"), Ok(identity(33, 7, &[7, 50, 2000], "/srv")));
        let strict = ContainerSecurity { strict_groups: true, ..security };
        assert_eq!(check(strict, "root"), Ok(identity(33, 7, &[7, 2000], "/srv")));
    }
}
