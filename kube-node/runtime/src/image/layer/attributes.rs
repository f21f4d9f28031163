//! Extended attributes of a layer's files.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::AsFd;

use rustix::fs::{XattrFlags, fgetxattr, flistxattr, fsetxattr};
use rustix::io::Errno;

use super::headers::records;

/// How tar archives call the attribute `NAME`: `SCHILY.xattr.NAME`.
const PREFIX: &str = "SCHILY.xattr.";
/// The largest list of names and the largest value that Linux has.
const LARGEST: usize = 64 << 10;
/// How many names of attributes that were left out are told.
const MAX_TOLD: usize = 16;

/// Whether an image may set an attribute. It may not when the attribute tells the node what to do: `trusted.` belongs to the administrator, overlayfs
/// takes orders from it and from `user.overlay.` (a folder could show another one's content), and labels of security modules are the node's
/// policy.
fn may_set(name: &str) -> bool {
    match name.split_once('.') {
        Some(("user", rest)) => !rest.starts_with("overlay."),
        Some(("security", rest)) => matches!(rest, "capability" | "ima"),
        Some(("system", rest)) => rest.starts_with("posix_acl_"),
        _ => false,
    }
}

/// Sets attributes, and remembers which were left out.
#[derive(Debug, Default)]
pub(super) struct Attributes {
    left_out: BTreeSet<String>,
}

impl Attributes {
    /// Sets the attributes that an extended header has for this file. One that this system does not take is left out, as containerd does, except
    /// capabilities, without which a program would not work.
    pub(super) fn set(&mut self, file: &impl AsFd, header: &[u8]) -> io::Result<()> {
        for (key, value) in records(header) {
            let Some(name) = key.strip_prefix(PREFIX) else { continue };
            if !may_set(name) {
                self.leave_out(name);
            } else if let Err(error) = fsetxattr(file, name, value, XattrFlags::empty())
                && name == "security.capability"
            {
                return Err(error.into());
            }
        }
        Ok(())
    }

    fn leave_out(&mut self, name: &str) {
        if self.left_out.len() < MAX_TOLD {
            self.left_out.insert(name.chars().take(100).collect());
        }
    }

    /// Says once per layer what its files were not given.
    pub(super) fn tell(&self) {
        if !self.left_out.is_empty() {
            tracing::warn!(attributes = ?self.left_out, "ignored forbidden extended attributes in an image layer");
        }
    }
}

/// Gives one file the attributes of another that an image may set.
pub(super) fn copy(from: &impl AsFd, to: &impl AsFd) -> io::Result<()> {
    let (mut names, mut value) = (vec![0; LARGEST], vec![0; LARGEST]);
    let length = match flistxattr(from, &mut names[..]) {
        Err(Errno::NOTSUP) => return Ok(()),
        length => length?,
    };
    let names = names.get(..length).unwrap_or_default().split(|byte| *byte == 0);
    for name in names.filter_map(|name| str::from_utf8(name).ok()).filter(|name| may_set(name)) {
        let length = fgetxattr(from, name, &mut value[..])?;
        fsetxattr(to, name, value.get(..length).unwrap_or_default(), XattrFlags::empty())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_set_what_is_theirs() {
        for (name, expected) in [
            ("user.comment", true),
            ("security.capability", true),
            ("security.ima", true),
            ("system.posix_acl_default", true),
            ("trusted.overlay.opaque", false),
            ("trusted.overlay.redirect", false),
            ("trusted.anything", false),
            ("user.overlay.redirect", false),
            ("user.overlay.opaque", false),
            ("security.selinux", false),
            ("security.apparmor", false),
            ("user", false),
            ("", false),
        ] {
            assert_eq!(may_set(name), expected, "{name:?}");
        }
    }
}
