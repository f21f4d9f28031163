//! Restricts a directory to its owner.

use std::fs::{self, DirBuilder, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::Path;

use kube_cluster_compose::Failure;

use crate::failure::about;

/// Creates a directory with mode 0700, or restricts an existing one. The caller has checked its content.
pub(crate) fn restrict(dir: &Path) -> Result<(), Failure> {
    let failed = |error: std::io::Error| about(dir.display(), &error);
    if let Some(parent) = dir.parent() {
        fs::create_dir_all(parent).map_err(failed)?;
    }
    match DirBuilder::new().mode(0o700).create(dir) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
        result => return Ok(result.map_err(failed)?),
    }
    // Fails for a file, whose mode must stay.
    fs::read_dir(dir).map_err(failed)?;
    if is_accessible_to_others(dir) {
        fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(failed)?;
    }
    Ok(())
}

pub(crate) fn is_accessible_to_others(dir: &Path) -> bool {
    fs::metadata(dir).is_ok_and(|dir| dir.permissions().mode() & 0o077 != 0)
}
