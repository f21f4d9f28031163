//! Users and groups of an image, looked up in its `/etc/passwd` and `/etc/group`.

use std::path::{Path, PathBuf};

use kube_node_seam::ContainerSecurity;

use super::image_file;

/// The user, groups and home directory of a container's process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ResolvedContainerUser {
    pub(super) uid: u32,
    pub(super) gid: u32,
    pub(super) groups: Vec<u32>,
    pub(super) home: String,
}

/// Resolves a container's UID, GID, groups and home directory from the security context and the image's user
/// (`user[:group]`, as names or IDs). `layers` are the image's layer directories, topmost first.
pub(super) fn resolve(
    security: &ContainerSecurity,
    image_user: &str,
    layers: &[PathBuf],
) -> Result<ResolvedContainerUser, String> {
    let [passwd, group] = ["/etc/passwd", "/etc/group"]
        .map(|file| image_file::read(layers, Path::new(file)).unwrap_or_default());
    let (user, image_group) = match (security.run_as_user, &security.run_as_username) {
        (Some(uid), _) => (uid.to_string(), None),
        (None, Some(name)) => (name.clone(), None),
        (None, None) => match image_user.split_once(':') {
            Some((user, group)) => (user.to_owned(), Some(group)),
            None => (image_user.to_owned(), None),
        },
    };
    let entry = find_user(&passwd, &user)?;
    let gid = match (security.run_as_group, image_group) {
        (Some(gid), _) => checked_id(gid)?,
        (None, Some(name)) => find_group(&group, name)?,
        (None, None) => entry.gid,
    };
    let mut groups = if security.strict_groups { Vec::new() } else { memberships(&group, &entry.name) };
    // Add the primary GID to the supplementary groups. Otherwise a setgid binary could drop the group and
    // bypass permissions that deny it access (CVE-2023-25173).
    groups.push(gid);
    for extra in &security.supplemental_groups {
        groups.push(checked_id(*extra)?);
    }
    groups.sort_unstable();
    groups.dedup();
    Ok(ResolvedContainerUser { uid: entry.uid, gid, groups, home: entry.home })
}

struct PasswdEntry {
    name: String,
    uid: u32,
    gid: u32,
    home: String,
}

fn checked_id(value: i64) -> Result<u32, String> {
    u32::try_from(value).map_err(|_| format!("{value} is not a user or group id"))
}

fn find_user(passwd: &str, user: &str) -> Result<PasswdEntry, String> {
    let uid: Option<u32> = if user.is_empty() { Some(0) } else { user.parse().ok() };
    let entry = passwd.lines().find_map(|line| {
        let mut fields = line.split(':');
        let (name, _, id, gid) =
            (fields.next()?, fields.next()?, fields.next()?.parse().ok()?, fields.next()?.parse().ok()?);
        let matches = uid.map_or(name == user, |uid| uid == id);
        let home = fields.nth(1).filter(|home| !home.is_empty()).unwrap_or("/");
        matches.then(|| PasswdEntry { name: name.to_owned(), uid: id, gid, home: home.to_owned() })
    });
    match (entry, uid) {
        (Some(entry), _) => Ok(entry),
        (None, Some(uid)) => Ok(PasswdEntry { name: String::new(), uid, gid: 0, home: "/".to_owned() }),
        (None, None) => Err(format!("unable to find user {user}: no matching entries in passwd file")),
    }
}

fn find_group(group: &str, name: &str) -> Result<u32, String> {
    if let Ok(gid) = name.parse() {
        return Ok(gid);
    }
    let found = group
        .lines()
        .find(|line| line.split(':').next() == Some(name))
        .and_then(|line| line.split(':').nth(2)?.parse().ok());
    found.ok_or_else(|| format!("unable to find group {name}: no matching entries in group file"))
}

fn memberships(group: &str, user: &str) -> Vec<u32> {
    let member = |line: &str| {
        let mut fields = line.split(':').skip(2);
        let gid = fields.next()?.parse().ok()?;
        fields.next()?.split(',').any(|name| name == user && !name.is_empty()).then_some(gid)
    };
    group.lines().filter_map(member).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0:root:/root:/bin/sh\nweb:x:33:34:web:/srv:/bin/false\n";
    const GROUP: &str = "root:x:0:\nweb:x:34:\nlogs:x:50:web,other\n";

    fn check(security: ContainerSecurity, image_user: &str) -> Result<ResolvedContainerUser, String> {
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
