//! `cluster service install`, which validates the flags, installs the binary and the unit, and starts it.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::{env, io};

use kube_cluster_compose::Failure;
use kube_cluster_machine::{MachineConfig, has_joined, internal};
use kube_cluster_programs::data_dir::DataDir;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{home, host, json_file, kubeconfig, state_dir};

use super::merge::{self, MergedFlags};
use super::systemctl::{last_error, systemctl};
use super::{BINARY_PATH, ENVIRONMENT_PATH, UNIT_NAME, UNIT_PATH, enter_working_directory, unit};
use crate::cli::cluster::Command;
use crate::cli::cluster::config_file::{self, ConfigFile};

const BINARY_DIR: &str = "/usr/local/bin";
/// The binary of the Debian package. It is linked and not copied, so that a newer package reaches the unit.
const PACKAGED_PATH: &str = "/usr/bin/kube-cluster";

/// Installs and starts the unit. The flags and the environment of `previous_unit` are kept unless they are set again.
pub(super) async fn install(flags: Vec<String>, previous_unit: Option<&str>) -> Result<(), Failure> {
    let mut flags = flags.into_iter().map(expand_home).collect::<Result<Vec<_>, _>>()?;
    let mut previous_environment = String::new();
    if let Some(unit) = previous_unit {
        flags = merge_previous_flags(flags, unit)?;
        // The unit treats this file as optional too.
        previous_environment = fs::read_to_string(ENVIRONMENT_PATH).unwrap_or_default();
    }

    // Everything is checked before the first change to the host.
    let arguments = unit_arguments(&flags)?;
    let config = validate(&arguments)?;
    check_data_dir_not_in_use(&config.data_dir).await?;
    if let Some(unit) = previous_unit {
        check_data_dir_not_moved(unit, &config.data_dir)?;
    }

    // The unit does not start without its data directory.
    DataDir::inspect(&config.data_dir)?.make_private()?;
    install_binary()?;
    write_unit(&arguments, &config.data_dir, &previous_environment)?;
    start_unit(&config.data_dir).await?;

    let mut message =
        format!("{UNIT_NAME} is running, and starts at every boot; its log: journalctl -u cluster");
    let kubeconfig_file = config.kubeconfig();
    if kubeconfig_file.exists() {
        message.push_str("\n\n");
        message.push_str(&kubeconfig::export_hint(&kubeconfig_file));
    }
    Progress::new().say(&message);
    Ok(())
}

/// Expands `--flag=~/PATH`, which neither the shell nor systemd expands.
fn expand_home(word: String) -> Result<String, Failure> {
    let Some(equals_sign) = word.find("=~/") else { return Ok(word) };
    let (flag, path) = word.split_at(equals_sign + 1);
    Ok(format!("{flag}{}", home::expand(Path::new(path))?.display()))
}

/// Returns the previous unit's flags that are not overridden, followed by the new flags. Changes to the
/// directory that their paths are relative to.
fn merge_previous_flags(mut new_flags: Vec<String>, unit: &str) -> Result<Vec<String>, Failure> {
    let command = config_file::cluster_command();
    let previous_arguments = unit::parse_arguments(unit);
    let previous_flags = previous_arguments.trim_prefix(&["join".to_owned()]);
    let MergedFlags { kept, replaced } = merge::merge(&command, previous_flags, &new_flags);

    let terminal = Progress::new();
    if !replaced.is_empty() {
        terminal.say(&format!("replacing {}", replaced.join(" ")));
    }
    if kept.is_empty() {
        return Ok(new_flags);
    }
    terminal.say(&format!("keeping {} (--reset-flags drops them)", kept.join(" ")));

    // The kept flags may have paths relative to the unit's directory, so that stays, and the new paths become absolute.
    let current_dir = env::current_dir()?;
    let unit_dir = unit::working_directory(unit);
    if current_dir != unit_dir {
        new_flags = merge::with_absolute_paths(&command, &new_flags, &current_dir);
        enter_working_directory(&unit_dir)?;
    }
    Ok([kept, new_flags].concat())
}

/// Returns the unit's `ExecStart` arguments, which start with `join` for a machine that joins or has joined a cluster.
fn unit_arguments(flags: &[String]) -> Result<Vec<String>, Failure> {
    let command = config_file::cluster_command();
    let data_dir = data_dir_of(&command, flags)?;
    if flags.iter().any(|word| word.starts_with("--token") || word.starts_with("--certificate-key")) {
        return Err(
            "a unit is readable by every user: join first, and then install it without the token".into()
        );
    }

    let join = vec!["join".to_owned()];
    if has_joined(&data_dir) {
        let data_dir_flag = vec!["--data-dir".to_owned(), data_dir.display().to_string()];
        let other_flags = merge::merge(&command, flags, &data_dir_flag).kept;
        return Ok([join, data_dir_flag, other_flags].concat());
    }
    if config_file_joins(&command, flags) {
        return Ok([join, flags.to_vec()].concat());
    }
    Ok(flags.to_vec())
}

/// Returns the value of the last `--data-dir` among the flags, or else the default.
fn data_dir_of(command: &clap::Command, flags: &[String]) -> io::Result<PathBuf> {
    match merge::last_value(command, flags, "data-dir") {
        Some(dir) => host::absolute(&dir),
        None => Ok(host::default_data_dir()),
    }
}

/// Returns whether the config file is that of a joining or joined machine. Its errors are reported by [`validate`].
fn config_file_joins(command: &clap::Command, flags: &[String]) -> bool {
    let has_subcommand = flags.first().is_some_and(|word| !word.starts_with('-'));
    if has_subcommand {
        return false;
    }

    let locating_flags = merge::select_flags(command, flags, |name| matches!(name, "config" | "data-dir"));
    let Ok(matches) = command.clone().no_binary_name(true).try_get_matches_from(locating_flags) else {
        return false;
    };
    ConfigFile::read(&matches).is_ok_and(|file| file.requests_join() || has_joined(&file.data_dir))
}

/// Parses and checks the unit's arguments as a start would, and returns the resulting configuration.
fn validate(arguments: &[String]) -> Result<MachineConfig, Failure> {
    let mut command_line = vec!["cluster"];
    command_line.extend(arguments.iter().map(String::as_str));

    let command: Command =
        config_file::parse(command_line).map_err(|error| config_file::clap_message(&error))?;
    let config =
        command.into_config()?.ok_or("--clean, --certificates-only and subcommands start nothing")?;
    internal::check_for_start(&config)?;
    Ok(config)
}

async fn check_data_dir_not_in_use(data_dir: &Path) -> Result<(), Failure> {
    let Some(holder) = state_dir::holder(data_dir) else { return Ok(()) };
    let holder = holder.as_raw_nonzero().to_string();

    // The unit's own process is no obstacle, since the installation restarts it.
    let unit_pid = systemctl(&["show", "--property=MainPID", "--value", UNIT_NAME]).await?;
    if unit_pid.trim() == holder {
        return Ok(());
    }

    let data_dir = data_dir.display();
    Err(format!("process {holder} uses {data_dir}: stop it first; its containers keep running").into())
}

/// Fails if the previous unit's data directory is gone, because the unit would start an empty cluster in its place.
fn check_data_dir_not_moved(previous_unit: &str, data_dir: &Path) -> Result<(), Failure> {
    if unit::uses_data_dir(previous_unit, data_dir) && !data_dir.exists() {
        return Err(format!(
            "{}, which {UNIT_NAME} uses, is gone: pass its new path as --data-dir, or run `cluster service uninstall` \
             to start with an empty one",
            data_dir.display()
        )
        .into());
    }
    Ok(())
}

/// Installs the current binary atomically, by renaming a copy or a link, so that a running instance is not affected.
fn install_binary() -> Result<(), Failure> {
    create_public_dir(Path::new(BINARY_DIR)).map_err(|error| format!("{BINARY_DIR}: {error}"))?;

    let is_packaged = env::current_exe().is_ok_and(|path| path == Path::new(PACKAGED_PATH));
    let installed = if is_packaged {
        let link = format!("{BINARY_PATH}.link");
        json_file::remove(Path::new(&link))?;
        symlink(PACKAGED_PATH, &link).and_then(|()| fs::rename(&link, BINARY_PATH))
    } else {
        kube_shared_base::file::replace_with(Path::new(BINARY_PATH), 0o755, copy_own_binary)
    };

    installed.map_err(|error| format!("{BINARY_PATH}: {error}"))?;
    Ok(())
}

fn copy_own_binary(target: &mut File) -> io::Result<()> {
    io::copy(&mut File::open("/proc/self/exe")?, target)?;
    // Every user may run it, whatever root's umask is.
    target.set_permissions(Permissions::from_mode(0o755))
}

/// Creates a directory and its missing parents for every user, whatever root's umask is.
fn create_public_dir(dir: &Path) -> io::Result<()> {
    if dir.exists() {
        return Ok(());
    }
    if let Some(parent) = dir.parent() {
        create_public_dir(parent)?;
    }

    fs::create_dir(dir)?;
    fs::set_permissions(dir, Permissions::from_mode(0o755))
}

fn write_unit(arguments: &[String], data_dir: &Path, previous_environment: &str) -> Result<(), Failure> {
    let variables: Vec<_> = env::vars().filter(|(name, _)| unit::is_inherited_variable(name)).collect();
    let environment = unit::render_environment(previous_environment, &variables);
    let text = unit::render(BINARY_PATH, arguments, &env::current_dir()?, data_dir);

    // Only root may read the environment, which can hold credentials.
    write_with_mode(ENVIRONMENT_PATH, &environment, 0o600)?;
    write_with_mode(UNIT_PATH, &text, 0o644)
}

fn write_with_mode(path: &str, text: &str, mode: u32) -> Result<(), Failure> {
    kubeconfig::replace(Path::new(path), text)
        .and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)))
        .map_err(|error| format!("{path}: {error}").into())
}

async fn start_unit(data_dir: &Path) -> Result<(), Failure> {
    systemctl(&["daemon-reload"]).await?;
    systemctl(&["enable", "--quiet", UNIT_NAME]).await?;

    // `systemctl` says only that the start has failed. The journal says why.
    if let Err(error) = systemctl(&["restart", UNIT_NAME]).await {
        let cause = last_error().await.unwrap_or_else(|| error.to_string());
        return Err(format!("{UNIT_NAME} is installed, but does not start: {cause}").into());
    }

    if let Some(rejection) = internal::rejected_settings(data_dir) {
        return Err(format!("{UNIT_NAME} is running with the cluster's settings, because {rejection}").into());
    }
    Ok(())
}
