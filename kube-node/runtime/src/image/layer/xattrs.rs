//! Applies and filters the extended attributes (xattrs) of a layer's files.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::AsFd;

use rustix::fs::{XattrFlags, fgetxattr, flistxattr, fsetxattr};
use rustix::io::Errno;

use super::headers::pax_records;

/// The PAX key prefix for xattrs, as in `SCHILY.xattr.NAME`.
const PAX_XATTR_PREFIX: &str = "SCHILY.xattr.";
/// Linux's size limit for an xattr name list and for an xattr value.
const MAX_XATTR_BYTES: usize = 64 << 10;
/// The maximum number of skipped xattr names that are logged.
const MAX_LOGGED_NAMES: usize = 16;
const MAX_LOGGED_NAME_CHARS: usize = 100;

/// Returns whether an image may set an xattr. Xattrs that control the node are forbidden: `trusted.` is
/// reserved for the administrator, overlayfs acts on it and on `user.overlay.` (a directory could expose
/// another's content), and security module labels are node policy.
fn is_allowed(name: &str) -> bool {
    match name.split_once('.') {
        Some(("user", rest)) => !rest.starts_with("overlay."),
        Some(("security", rest)) => matches!(rest, "capability" | "ima"),
        Some(("system", rest)) => rest.starts_with("posix_acl_"),
        _ => false,
    }
}

/// Sets xattrs on extracted files and tracks the forbidden names it skipped.
#[derive(Debug, Default)]
pub(super) struct XattrWriter {
    skipped: BTreeSet<String>,
}

impl XattrWriter {
    /// Sets the xattrs from a file's PAX header. Like containerd, ignores those that the system rejects,
    /// except file capabilities, without which a binary would not work.
    pub(super) fn set(&mut self, file: &impl AsFd, header: &[u8]) -> io::Result<()> {
        for (key, value) in pax_records(header) {
            let Some(name) = key.strip_prefix(PAX_XATTR_PREFIX) else { continue };
            if !is_allowed(name) {
                self.record_skipped(name);
                continue;
            }

            let result = fsetxattr(file, name, value, XattrFlags::empty());
            if name == "security.capability" {
                result?;
            }
        }
        Ok(())
    }

    fn record_skipped(&mut self, name: &str) {
        if self.skipped.len() < MAX_LOGGED_NAMES {
            self.skipped.insert(name.chars().take(MAX_LOGGED_NAME_CHARS).collect());
        }
    }

    /// Logs the skipped xattrs, once per layer.
    pub(super) fn log_skipped(&self) {
        if !self.skipped.is_empty() {
            tracing::warn!(attributes = ?self.skipped, "ignored forbidden extended attributes in an image layer");
        }
    }
}

/// Copies the allowed xattrs from one file to another.
pub(super) fn copy(from: &impl AsFd, to: &impl AsFd) -> io::Result<()> {
    let mut names = vec![0; MAX_XATTR_BYTES];
    let mut value = vec![0; MAX_XATTR_BYTES];
    let length = match flistxattr(from, &mut names[..]) {
        Err(Errno::NOTSUP) => return Ok(()),
        length => length?,
    };
    let names = names.get(..length).unwrap_or_default().split(|byte| *byte == 0);
    for name in names.filter_map(|name| str::from_utf8(name).ok()).filter(|name| is_allowed(name)) {
        let length = fgetxattr(from, name, &mut value[..])?;
        fsetxattr(to, name, value.get(..length).unwrap_or_default(), XattrFlags::empty())?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn xattr_filter_rejects_overlay_trusted_and_lsm_names() {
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
            assert_eq!(is_allowed(name), expected, "{name:?}");
        }
    }
}
