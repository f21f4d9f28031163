//! Runs this executable in the namespaces of a temporary rootless node.

use std::path::Path;
use std::process::{Command, Output};

use kube_cluster_compose::Failure;

use super::holder::StartingHolder;
use super::{cgroup, entry};

/// Runs the helper `role` on the existing directory `dir`, as root of the user's subordinate IDs. Blocks.
pub(crate) fn run(role: &str, dir: &Path) -> Result<Output, Failure> {
    let (holder, _ends_on_drop) = StartingHolder::start(dir)?;
    let program = entry::program()?;

    let in_scope = match &holder.cgroup {
        Some(group) if !cgroup::is_reachable(group) => cgroup::in_scope(&program, &[]),
        _ => None,
    };
    let launcher = in_scope.unwrap_or_else(|| Command::new(&program));

    Ok(entry::command(&holder, launcher).arg(role).arg(dir).output()?)
}
