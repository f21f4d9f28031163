//! The `cluster service` subcommands, which run the cluster or this machine's node as a systemd unit.
//!
//! | Module | Purpose |
//! |---|---|
//! | `install` | Installs the binary and the unit, and starts it |
//! | `merge` | Merges new flags with those of the installed unit |
//! | `unit` | Renders and parses the unit file |
//! | `systemctl` | Runs systemd's tools |

mod install;
pub(super) mod merge;
mod systemctl;
mod unit;

use std::ffi::OsString;
use std::path::Path;
use std::{env, fs, io};

use clap::Subcommand;
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{host, json_file, systemd};

use install::install;
use systemctl::systemctl;

const UNIT_NAME: &str = "cluster.service";
const UNIT_PATH: &str = "/etc/systemd/system/cluster.service";
/// The unit's `EnvironmentFile`.
const ENVIRONMENT_PATH: &str = "/etc/systemd/system/cluster.service.env";
/// The install path of the binary, so that the unit does not run it from a build directory.
const BINARY_PATH: &str = "/usr/local/bin/cluster";

#[derive(Subcommand, Debug)]
pub(super) enum ServiceCommand {
    /// Copy this binary to /usr/local/bin, and enable and start it as a systemd service. On a machine that
    /// has joined a cluster, or whose config file names one, the unit runs `cluster join`.
    /// Run it again to upgrade or to change flags;
    /// omitted flags keep their values.
    Install {
        /// Drop the flags and environment variables of the installed unit.
        #[arg(long)]
        reset_flags: bool,
        /// Flags to start `cluster` with.
        #[arg(allow_hyphen_values = true, trailing_var_arg = true, value_name = "FLAGS")]
        flags: Vec<String>,
    },
    /// Stop and remove the unit. Containers keep running and the state is kept; `cluster uninstall` removes both.
    Uninstall,
}

impl ServiceCommand {
    pub(super) async fn run(self) -> Result<(), Failure> {
        if !systemd::is_running() {
            return Err("this machine was not booted by systemd".into());
        }
        if !host::is_root() {
            return Err("only root can install or remove a systemd unit".into());
        }

        let installed_unit = read_installed_unit()?;
        match self {
            Self::Install { reset_flags, mut flags } => {
                // After another flag, clap puts `--reset-flags` among the trailing arguments.
                let resets = reset_flags || flags.iter().any(|word| word == "--reset-flags");
                flags.retain(|word| word != "--reset-flags");

                let previous_unit = if resets { None } else { installed_unit.as_deref() };
                install(flags, previous_unit).await
            }
            Self::Uninstall => {
                if installed_unit.is_none() {
                    return Err(format!("{UNIT_PATH} does not exist").into());
                }

                remove_unit().await?;
                Progress::new().say(&format!("{UNIT_NAME} is removed; {BINARY_PATH} and the state stay"));
                Ok(())
            }
        }
    }
}

/// Returns the installed unit's command line if the unit uses `data_dir`. Changes to the unit's working directory.
pub(super) fn installed_command_line(data_dir: &Path) -> Option<Vec<OsString>> {
    let unit = installed_unit_for(data_dir)?;
    // The unit's relative paths would mean something else in any other directory.
    enter_working_directory(&unit::working_directory(&unit)).ok()?;

    let mut args = vec![OsString::from("cluster")];
    args.extend(unit::parse_arguments(&unit).into_iter().map(OsString::from));
    Some(args)
}

/// Removes the systemd unit if it uses `data_dir`, whose node has left the cluster.
pub(super) async fn uninstall_for(data_dir: &Path) -> Result<(), Failure> {
    if installed_unit_for(data_dir).is_some() && systemd::is_running() {
        remove_unit().await?;
        Progress::new().say(&format!("{UNIT_NAME} is removed"));
    }
    Ok(())
}

/// Reads the installed unit file, if any. Fails if `cluster service install` did not write it.
fn read_installed_unit() -> Result<Option<String>, Failure> {
    match fs::read_to_string(UNIT_PATH) {
        Ok(text) if !text.starts_with(unit::GENERATED_HEADER) => {
            Err(format!("{UNIT_PATH} was not written by this program: remove it first").into())
        }
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("{UNIT_PATH}: {error}").into()),
    }
}

/// Returns the installed unit if it uses `data_dir`. A unit that is foreign or unreadable counts as none.
fn installed_unit_for(data_dir: &Path) -> Option<String> {
    match read_installed_unit() {
        Ok(Some(unit)) if unit::uses_data_dir(&unit, data_dir) => Some(unit),
        _ => None,
    }
}

/// Changes to a unit's working directory, or to `/` if that is missing, as systemd does.
fn enter_working_directory(dir: &Path) -> io::Result<()> {
    env::set_current_dir(dir).or_else(|_| env::set_current_dir("/"))
}

async fn remove_unit() -> Result<(), Failure> {
    systemctl(&["disable", "--quiet", "--now", UNIT_NAME]).await?;
    json_file::remove(Path::new(UNIT_PATH))?;
    json_file::remove(Path::new(ENVIRONMENT_PATH))?;
    systemctl(&["daemon-reload"]).await?;
    Ok(())
}
