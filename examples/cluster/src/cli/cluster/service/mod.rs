//! `cluster service`: the cluster, or this machine's node, as a unit of systemd.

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
use kube_cluster_machine::{MachineConfig, has_joined};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{home, host, json_file, kubeconfig, state_dir, systemd};
use tokio::process::Command;

use super::config_file;

const NAME: &str = "cluster.service";
const UNIT: &str = "/etc/systemd/system/cluster.service";
/// A build folder is no place to boot from.
const PROGRAM: &str = "/usr/local/bin/cluster";

#[derive(Subcommand, Debug)]
pub(super) enum ServiceCommand {
    /// Copy this program to /usr/local/bin and run it as a systemd service, now and at every boot. On a machine that has joined a
    /// cluster the unit runs `cluster join`. Run it again to upgrade or to change flags; those that are not given again stay.
    Install {
        /// Drop the flags and environment variables of the installed unit.
        #[arg(long)]
        reset_flags: bool,
        /// The flags that `cluster` is to be started with.
        #[arg(allow_hyphen_values = true, trailing_var_arg = true, value_name = "FLAGS")]
        flags: Vec<String>,
    },
    /// Stop and remove the unit. Containers keep running and the state is kept; `cluster --clean` stops them.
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
        match (self, installed()?) {
            (Self::Install { reset_flags, mut flags }, installed) => {
                // After another flag it is among the trailing ones.
                let resets = flags.extract_if(.., |word| word == "--reset-flags").count() > 0 || reset_flags;
                install(flags, installed.filter(|_| !resets)).await
            }
            (Self::Uninstall, Some(_)) => uninstall().await,
            (Self::Uninstall, None) => Err(format!("{UNIT} does not exist").into()),
        }
    }
}

/// The text of our unit, if it is there.
fn installed() -> Result<Option<String>, Failure> {
    match fs::read_to_string(UNIT) {
        Ok(text) if !text.starts_with(unit::MARK) => {
            Err(format!("{UNIT} was not written by this program: remove it first").into())
        }
        Ok(text) => Ok(Some(text)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(format!("{UNIT}: {error}").into()),
    }
}

/// The flags of the installed unit that were not typed again, and then the typed ones. Changes to the directory that they are
/// relative to.
fn with_earlier(mut typed: Vec<String>, unit: &str) -> Result<Vec<String>, Failure> {
    let (command, terminal) = (config_file::cluster_command(), Progress::new());
    let earlier = unit::arguments(unit);
    let earlier = earlier.strip_prefix(&["join".to_owned()]).unwrap_or(&earlier);
    let merge::Merged { kept, replaced } = merge::merge(&command, earlier, &typed);
    if !replaced.is_empty() {
        terminal.say(&format!("replacing {}", replaced.join(" ")));
    }
    if !kept.is_empty() {
        terminal.say(&format!("keeping {} (--reset-flags drops them)", kept.join(" ")));
        let (here, there) = (std::env::current_dir()?, unit::working_directory(unit));
        if here != there {
            typed = merge::with_absolute_paths(&command, &typed, &here);
            // As in the unit, a directory that is gone means the root.
            std::env::set_current_dir(&there).or_else(|_| std::env::set_current_dir("/"))?;
        }
    }
    Ok([kept, typed].concat())
}

async fn install(typed: Vec<String>, installed: Option<String>) -> Result<(), Failure> {
    let mut typed = typed.into_iter().map(expand_home).collect::<Result<Vec<_>, _>>()?;
    let mut earlier_environment = String::new();
    if let Some(unit) = &installed {
        typed = with_earlier(typed, unit)?;
        earlier_environment = fs::read_to_string(format!("{UNIT}.env")).unwrap_or_default();
    }
    let (arguments, config) = unit_arguments(typed)?;
    refuse_other_process(&config.data_dir).await?;
    copy_program()?;
    let environment = Vec::from_iter(std::env::vars().filter(|(name, _)| unit::is_passed_on(name)));
    let text = unit::text(PROGRAM, &arguments, &std::env::current_dir()?, &config.data_dir);
    write(&format!("{UNIT}.env"), &unit::environment(&earlier_environment, &environment), 0o600)?;
    write(UNIT, &text, 0o644)?;
    systemctl(&["daemon-reload"]).await?;
    systemctl(&["enable", "--quiet", NAME]).await?;
    if let Err(error) = systemctl(&["restart", NAME]).await {
        let cause = last_error().await.unwrap_or_else(|| error.to_string());
        return Err(format!("{NAME} is installed, but does not start: {cause}").into());
    }
    let kubeconfig = Some(config.kubeconfig()).filter(|file| file.exists());
    let export =
        kubeconfig.map(|file| format!("\n\n  export KUBECONFIG={}", file.display())).unwrap_or_default();
    Progress::new()
        .say(&format!("{NAME} is running, and starts at every boot; its log: journalctl -u cluster{export}"));
    Ok(())
}

/// Expands `--flag=~/PATH`, which a shell does not, and a service cannot.
fn expand_home(word: String) -> Result<String, Failure> {
    let Some(at) = word.find("=~/") else { return Ok(word) };
    let (flag, path) = word.split_at(at + 1);
    Ok(format!("{flag}{}", home::expand(Path::new(path))?.display()))
}

/// The command line of the installed unit, if that runs this data directory. Changes to its working directory.
pub(super) fn command_line(data_dir: &Path) -> Option<Vec<OsString>> {
    let unit = installed().ok().flatten().filter(|unit| unit::is_for(unit, data_dir))?;
    // As in the unit, a directory that is gone means the root.
    std::env::set_current_dir(unit::working_directory(&unit))
        .or_else(|_| std::env::set_current_dir("/"))
        .ok()?;
    Some(["cluster".to_owned()].into_iter().chain(unit::arguments(&unit)).map(OsString::from).collect())
}

/// What the unit's program has ended with.
async fn last_error() -> Option<String> {
    let log =
        run("journalctl", &["--unit", NAME, "--since=-1min", "--lines=20", "--output=cat"]).await.ok()?;
    log.lines().rev().find_map(|line| line.strip_prefix("error: ")).map(str::to_owned)
}

/// What the unit starts the program with, checked as a start would, and the configuration that this means.
fn unit_arguments(typed: Vec<String>) -> Result<(Vec<String>, MachineConfig), Failure> {
    let command = config_file::cluster_command();
    let given = merge::select(&command, &typed, |name| name == "data-dir").join("=");
    let data_dir = given
        .rsplit_once("--data-dir=")
        .map_or_else(|| Ok(host::default_data_dir()), |(_, dir)| host::absolute(dir))?;
    let mut arguments = typed.clone();
    if has_joined(&data_dir) {
        let data_dir = ["--data-dir".to_owned(), data_dir.display().to_string()];
        arguments =
            [&["join".to_owned()], &data_dir[..], &merge::merge(&command, &typed, &data_dir).kept].concat();
    }
    if typed.iter().any(|word| word.starts_with("--token") || word.starts_with("--certificate-key")) {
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
    config.validate()?;
    Ok((arguments, config))
}

async fn refuse_other_process(dir: &Path) -> Result<(), Failure> {
    let Some(holder) = state_dir::holder(dir).map(|pid| pid.as_raw_nonzero().to_string()) else {
        return Ok(());
    };
    match systemctl(&["show", "--property=MainPID", "--value", NAME]).await?.trim() == holder {
        true => Ok(()),
        false => Err(format!(
            "process {holder} uses {}: stop it first; its containers keep running",
            dir.display()
        )
        .into()),
    }
}

/// Whole or not at all, and beside the one that runs.
fn copy_program() -> Result<(), Failure> {
    let new = format!("{PROGRAM}.new");
    let copied = fs::copy("/proc/self/exe", &new).and_then(|_| fs::File::open(&new)?.sync_all());
    let placed = copied.and_then(|()| fs::rename(&new, PROGRAM)).inspect_err(|_| _ = fs::remove_file(&new));
    Ok(placed.map_err(|error| format!("{PROGRAM}: {error}"))?)
}

fn write(path: &str, text: &str, mode: u32) -> Result<(), Failure> {
    let written = kubeconfig::replace(Path::new(path), text);
    let written = written.and_then(|()| fs::set_permissions(path, Permissions::from_mode(mode)));
    Ok(written.map_err(|error| format!("{path}: {error}"))?)
}

async fn uninstall() -> Result<(), Failure> {
    systemctl(&["disable", "--quiet", "--now", NAME]).await?;
    [UNIT.to_owned(), format!("{UNIT}.env")]
        .iter()
        .try_for_each(|file| json_file::remove(Path::new(file)))?;
    systemctl(&["daemon-reload"]).await?;
    Progress::new().say(&format!("{NAME} is removed; {PROGRAM} and the state stay"));
    Ok(())
}

/// Removes the unit if it runs this data folder, whose node has left its cluster.
pub(super) async fn uninstall_for(dir: &Path) -> Result<(), Failure> {
    let is_for_it = installed().ok().flatten().is_some_and(|text| unit::is_for(&text, dir));
    if is_for_it && systemd::is_running() { uninstall().await } else { Ok(()) }
}

async fn systemctl(arguments: &[&str]) -> Result<String, Failure> {
    run("systemctl", arguments).await
}

async fn run(program: &str, arguments: &[&str]) -> Result<String, Failure> {
    let output = Command::new(program).args(arguments).output().await;
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr).trim()).into()),
    }
}
