//! The `cluster service` subcommands, which run the cluster or this machine's node as a systemd unit.

pub(super) mod merge;
mod unit;

use std::ffi::OsString;
use std::fs;
use std::fs::Permissions;
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use clap::Subcommand;
use kube_cluster_compose::Failure;
use kube_cluster_machine::{MachineConfig, has_joined, internal};
use kube_cluster_programs::data_dir::DataDir;
use kube_cluster_programs::kubeconfig::export_hint;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{home, host, json_file, kubeconfig, state_dir, systemd};
use tokio::process::Command;

use super::config_file;

const UNIT_NAME: &str = "cluster.service";
const UNIT_PATH: &str = "/etc/systemd/system/cluster.service";
const BINARY_DIR: &str = "/usr/local/bin";
/// The install path of the binary, so that the unit does not run it from a build directory.
const BINARY_PATH: &str = "/usr/local/bin/cluster";
/// The binary of the Debian package. It is linked and not copied, so that a newer package reaches the unit.
const PACKAGED_PATH: &str = "/usr/bin/kube-cluster";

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
        match (self, read_installed_unit()?) {
            (Self::Install { reset_flags, mut flags }, installed) => {
                // After another flag, clap puts `--reset-flags` among the trailing arguments.
                let resets = flags.extract_if(.., |word| word == "--reset-flags").count() > 0 || reset_flags;
                install(flags, installed.filter(|_| !resets)).await
            }
            (Self::Uninstall, Some(_)) => {
                remove_unit().await?;
                Progress::new().say(&format!("{UNIT_NAME} is removed; {BINARY_PATH} and the state stay"));
                Ok(())
            }
            (Self::Uninstall, None) => Err(format!("{UNIT_PATH} does not exist").into()),
        }
    }
}

/// Reads the installed unit file, if any. Fails if `cluster service install` did not write it.
fn read_installed_unit() -> Result<Option<String>, Failure> {
    match fs::read_to_string(UNIT_PATH) {
        Ok(text) if !text.starts_with(unit::GENERATED_HEADER) => {
            Err(format!("{UNIT_PATH} was not written by this program: remove it first").into())
        }
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("{UNIT_PATH}: {error}").into()),
    }
}

/// Returns the installed unit's flags that are not overridden, followed by the new flags. Changes to the
/// directory that their paths are relative to.
fn merge_installed_flags(mut args: Vec<String>, unit: &str) -> Result<Vec<String>, Failure> {
    let command = config_file::cluster_command();
    let terminal = Progress::new();
    let installed_args = unit::parse_arguments(unit);
    let installed_args = installed_args.trim_prefix(&["join".to_owned()]);
    let merge::MergedFlags { kept, replaced } = merge::merge(&command, installed_args, &args);
    if !replaced.is_empty() {
        terminal.say(&format!("replacing {}", replaced.join(" ")));
    }
    if !kept.is_empty() {
        terminal.say(&format!("keeping {} (--reset-flags drops them)", kept.join(" ")));
        let cwd = std::env::current_dir()?;
        let unit_dir = unit::working_directory(unit);
        if cwd != unit_dir {
            args = merge::with_absolute_paths(&command, &args, &cwd);
            // Falls back to `/` if the working directory is missing, as the systemd unit does.
            std::env::set_current_dir(&unit_dir).or_else(|_| std::env::set_current_dir("/"))?;
        }
    }
    Ok([kept, args].concat())
}

async fn install(args: Vec<String>, installed: Option<String>) -> Result<(), Failure> {
    let mut args = args.into_iter().map(expand_home).collect::<Result<Vec<_>, _>>()?;
    let mut installed_environment = String::new();
    if let Some(unit) = &installed {
        args = merge_installed_flags(args, unit)?;
        installed_environment = fs::read_to_string(format!("{UNIT_PATH}.env")).unwrap_or_default();
    }
    let (arguments, config) = unit_arguments(args)?;
    check_data_dir_not_in_use(&config.data_dir).await?;
    if installed.is_some_and(|unit| unit::uses_data_dir(&unit, &config.data_dir)) && !config.data_dir.exists()
    {
        return Err(format!(
            "{}, which {UNIT_NAME} uses, is gone: pass its new path as --data-dir, or run `cluster service uninstall` \
             to start with an empty one",
            config.data_dir.display()
        )
        .into());
    }

    // The unit does not start without it.
    DataDir::inspect(&config.data_dir)?.make_private()?;
    install_binary()?;
    let environment = Vec::from_iter(std::env::vars().filter(|(name, _)| unit::is_inherited_variable(name)));
    let text = unit::render(BINARY_PATH, &arguments, &std::env::current_dir()?, &config.data_dir);
    write_with_mode(
        &format!("{UNIT_PATH}.env"),
        &unit::render_environment(&installed_environment, &environment),
        0o600,
    )?;
    write_with_mode(UNIT_PATH, &text, 0o644)?;
    systemctl(&["daemon-reload"]).await?;
    systemctl(&["enable", "--quiet", UNIT_NAME]).await?;
    if let Err(error) = systemctl(&["restart", UNIT_NAME]).await {
        let cause = last_error().await.unwrap_or_else(|| error.to_string());
        return Err(format!("{UNIT_NAME} is installed, but does not start: {cause}").into());
    }
    if let Some(rejection) = internal::rejected_settings(&config.data_dir) {
        return Err(format!("{UNIT_NAME} is running with the cluster's settings, because {rejection}").into());
    }

    let kubeconfig = Some(config.kubeconfig()).filter(|file| file.exists());
    let export = kubeconfig.map(|file| format!("\n\n{}", export_hint(&file))).unwrap_or_default();
    Progress::new().say(&format!(
        "{UNIT_NAME} is running, and starts at every boot; its log: journalctl -u cluster{export}"
    ));
    Ok(())
}

/// Expands `--flag=~/PATH`, which neither the shell nor systemd expands.
fn expand_home(word: String) -> Result<String, Failure> {
    let Some(at) = word.find("=~/") else { return Ok(word) };
    let (flag, path) = word.split_at(at + 1);
    Ok(format!("{flag}{}", home::expand(Path::new(path))?.display()))
}

/// Returns the installed unit's command line if the unit uses `data_dir`. Changes to the unit's working directory.
pub(super) fn installed_command_line(data_dir: &Path) -> Option<Vec<OsString>> {
    let unit = read_installed_unit().ok().flatten().filter(|unit| unit::uses_data_dir(unit, data_dir))?;
    // Falls back to `/` if the working directory is missing, as the systemd unit does.
    std::env::set_current_dir(unit::working_directory(&unit))
        .or_else(|_| std::env::set_current_dir("/"))
        .ok()?;
    Some(["cluster".to_owned()].into_iter().chain(unit::parse_arguments(&unit)).map(OsString::from).collect())
}

/// Returns the unit's most recent error message from the journal.
async fn last_error() -> Option<String> {
    let log = run("journalctl", &["--unit", UNIT_NAME, "--since=-1min", "--lines=20", "--output=cat"])
        .await
        .ok()?;
    let from_json = |line: &str| {
        let line =
            serde_json::from_str::<serde_json::Value>(line).ok().filter(|line| line["level"] == "error")?;
        line["msg"].as_str().map(str::to_owned)
    };
    log.lines()
        .rev()
        .find_map(|line| line.strip_prefix("error: ").map(str::to_owned).or_else(|| from_json(line)))
}

/// Returns the unit's `ExecStart` arguments and the resulting configuration, validated as at startup.
fn unit_arguments(args: Vec<String>) -> Result<(Vec<String>, MachineConfig), Failure> {
    let command = config_file::cluster_command();
    let data_dir_flag = merge::select_flags(&command, &args, |name| name == "data-dir").join("=");
    let data_dir = data_dir_flag
        .rsplit_once("--data-dir=")
        .map_or_else(|| Ok(host::default_data_dir()), |(_, dir)| host::absolute(dir))?;
    let mut arguments = args.clone();
    if has_joined(&data_dir) {
        let data_dir = ["--data-dir".to_owned(), data_dir.display().to_string()];
        arguments =
            [&["join".to_owned()], &data_dir[..], &merge::merge(&command, &args, &data_dir).kept].concat();
    } else if config_file_joins(&command, &args) {
        arguments.insert(0, "join".to_owned());
    }
    if args.iter().any(|word| word.starts_with("--token") || word.starts_with("--certificate-key")) {
        return Err(
            "a unit is readable by every user: join first, and then install it without the token".into()
        );
    }
    let parsed = config_file::parse::<super::Command>(
        ["cluster"].into_iter().chain(arguments.iter().map(String::as_str)),
    );
    let parsed =
        parsed.map_err(|error| error.to_string().trim_start_matches("error: ").trim_end().to_owned())?;
    let config = parsed.into_config()?.ok_or("--clean, --certificates-only and subcommands start nothing")?;
    internal::check_for_start(&config)?;
    Ok((arguments, config))
}

/// Returns whether the config file is that of a joining or joined machine. Its errors are reported later.
fn config_file_joins(command: &clap::Command, args: &[String]) -> bool {
    let has_subcommand = args.first().is_some_and(|word| !word.starts_with('-'));
    let flags = merge::select_flags(command, args, |name| ["config", "data-dir"].contains(&name));
    let matches = command.clone().no_binary_name(true).try_get_matches_from(flags).ok();
    let file = matches.and_then(|matches| config_file::ConfigFile::read(&matches).ok());

    !has_subcommand && file.is_some_and(|file| file.requests_join() || has_joined(&file.data_dir))
}

async fn check_data_dir_not_in_use(dir: &Path) -> Result<(), Failure> {
    let Some(holder) = state_dir::holder(dir).map(|pid| pid.as_raw_nonzero().to_string()) else {
        return Ok(());
    };
    match systemctl(&["show", "--property=MainPID", "--value", UNIT_NAME]).await?.trim() == holder {
        true => Ok(()),
        false => Err(format!(
            "process {holder} uses {}: stop it first; its containers keep running",
            dir.display()
        )
        .into()),
    }
}

/// Installs the current binary atomically, by renaming a copy, so that a running instance is not affected.
fn install_binary() -> Result<(), Failure> {
    create_public_dir(Path::new(BINARY_DIR)).map_err(|error| format!("{BINARY_DIR}: {error}"))?;

    if std::env::current_exe().is_ok_and(|path| path == Path::new(PACKAGED_PATH)) {
        let link = format!("{BINARY_PATH}.link");
        json_file::remove(Path::new(&link))?;
        let linked =
            std::os::unix::fs::symlink(PACKAGED_PATH, &link).and_then(|()| fs::rename(&link, BINARY_PATH));
        return Ok(linked.map_err(|error| format!("{BINARY_PATH}: {error}"))?);
    }

    let copy = |file: &mut fs::File| {
        std::io::copy(&mut fs::File::open("/proc/self/exe")?, file)?;
        // Every user may run it, whatever root's umask is.
        file.set_permissions(std::os::unix::fs::PermissionsExt::from_mode(0o755))
    };
    let replaced = kube_shared_base::file::replace_with(Path::new(BINARY_PATH), 0o755, copy);
    Ok(replaced.map_err(|error| format!("{BINARY_PATH}: {error}"))?)
}

/// Creates a directory and its missing parents for every user, whatever root's umask is.
fn create_public_dir(dir: &Path) -> std::io::Result<()> {
    if dir.exists() {
        return Ok(());
    }
    if let Some(parent) = dir.parent() {
        create_public_dir(parent)?;
    }
    fs::create_dir(dir)?;
    fs::set_permissions(dir, Permissions::from_mode(0o755))
}

fn write_with_mode(path: &str, text: &str, mode: u32) -> Result<(), Failure> {
    let written = kubeconfig::replace(Path::new(path), text);
    let written = written.and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)));
    Ok(written.map_err(|error| format!("{path}: {error}"))?)
}

async fn remove_unit() -> Result<(), Failure> {
    systemctl(&["disable", "--quiet", "--now", UNIT_NAME]).await?;
    [UNIT_PATH.to_owned(), format!("{UNIT_PATH}.env")]
        .iter()
        .try_for_each(|file| json_file::remove(Path::new(file)))?;
    systemctl(&["daemon-reload"]).await?;
    Ok(())
}

/// Removes the systemd unit if it uses the data directory `dir`, whose node has left the cluster.
pub(super) async fn uninstall_for(dir: &Path) -> Result<(), Failure> {
    let uses_dir = read_installed_unit().ok().flatten().is_some_and(|text| unit::uses_data_dir(&text, dir));
    if uses_dir && systemd::is_running() {
        remove_unit().await?;
        Progress::new().say(&format!("{UNIT_NAME} is removed"));
    }
    Ok(())
}

async fn systemctl(arguments: &[&str]) -> Result<String, Failure> {
    run("systemctl", arguments).await
}

async fn run(program: &str, arguments: &[&str]) -> Result<String, Failure> {
    let output = Command::new(program).args(arguments).output().await;
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy_owned(output.stdout)),
        false => Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim()).into()),
    }
}
