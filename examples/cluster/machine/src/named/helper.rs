//! The roles in which a named cluster starts this executable.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, ExitCode};

use kube_cluster_compose::Failure;
use kube_cluster_programs::failure::ErrorKind;
use kube_cluster_programs::stdio;
use kube_node_host::daemon::close_inherited_files;

use super::inside::{admin, enter, init, machine};
use super::plan::{GATEWAY, HOST_NAMES};
use super::{ClusterSpec, supervisor};
use crate::Error;
use crate::host::helper_hook;

pub(super) const SUPERVISOR: &str = "kube-named-supervisor";
pub(super) const INIT: &str = "kube-named-init";
pub(super) const MACHINE: &str = "kube-named-machine";
pub(super) const ADMIN: &str = "kube-named-admin";
pub(super) const ENTER: &str = "kube-named-enter";

const NODE_PATH: &str = "/opt/cluster/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The variables that name the host's trusted certificates.
pub(super) const CERTIFICATE_VARIABLES: [&str; 2] = ["SSL_CERT_FILE", "SSL_CERT_DIR"];
/// The other variables that a node inherits, in upper or lower case.
const INHERITED_VARIABLES: [&str; 6] =
    ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "RUST_LOG", "RUST_BACKTRACE", "TERM"];

/// Runs the role that the first argument names, if any.
pub(crate) fn maybe_run() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    let role = arguments.next()?;
    let subject = arguments.next()?;

    Some(match role.to_str()? {
        SUPERVISOR => supervisor::run(Path::new(&subject)),
        INIT => init::run(Path::new(&subject)),
        MACHINE => machine::run(),
        ADMIN => admin::run(&subject),
        ENTER => enter::run(&subject, arguments).unwrap_or_else(|error| print_failure(&error)),
        _ => return None,
    })
}

pub(super) fn require_hook() -> Result<(), Error> {
    if !helper_hook::is_installed() {
        return Err(Error::new(ErrorKind::MissingHook, helper_hook::MISSING));
    }
    Ok(())
}

/// Returns a command that runs this executable, even if its file has been replaced, with a node's environment.
pub(super) fn command(role: &str) -> Command {
    let inherited = std::env::vars_os().filter(|(name, _)| {
        INHERITED_VARIABLES.iter().chain(&CERTIFICATE_VARIABLES).any(|known| name.eq_ignore_ascii_case(known))
    });

    let mut command = Command::new("/proc/self/exe");
    close_inherited_files(&mut command).arg0("cluster").arg(role);
    command.env_clear().envs(inherited).env("PATH", NODE_PATH).env("HOME", "/root");
    command
}

/// Returns `NO_PROXY` with the names and addresses that only the cluster knows.
pub(super) fn no_proxy(spec: &ClusterSpec) -> String {
    let inherited = ["NO_PROXY", "no_proxy"].map(|name| std::env::var(name).unwrap_or_default());
    let inherited = inherited.into_iter().find(|value| !value.is_empty());
    if inherited.as_deref() == Some("*") {
        return "*".to_owned();
    }

    let mut entries = Vec::new();
    if let Some(inherited) = inherited {
        entries.push(inherited);
    }
    entries.extend(HOST_NAMES.map(str::to_owned));
    entries.push(GATEWAY.trunc().to_string());
    if let Some(registry) = &spec.registry {
        entries.push(registry.clone());
    }
    entries.join(",")
}

fn print_failure(error: &Failure) -> ExitCode {
    stdio::eprint_line(format!("error: {error}"));
    ExitCode::FAILURE
}
