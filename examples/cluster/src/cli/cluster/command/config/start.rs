//! Finds and parses the command line of a machine's next start.
//!
//! That is the one that the user gives, or else that of the running process or of the systemd unit. For the last two,
//! this process changes to their working directory, so that relative paths resolve.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::{ArgMatches, Args, CommandFactory, FromArgMatches};
use kube_cluster_compose::Failure;
use kube_cluster_machine::{JoinRequest, MachineConfig, has_joined};
use kube_cluster_programs::state_dir;

use crate::cli::cluster::command::join::JoinFlags;
use crate::cli::cluster::config_file::{self, ConfigFile, ResolvedArgs};
use crate::cli::cluster::{Command, Flags, service};

const JOIN: &str = "join";

#[derive(Args, Debug)]
pub(crate) struct StartArguments {
    /// The flags of `cluster`, or `join` and its flags. If only --data-dir is given, the flags of the running
    /// process or of its systemd unit are used.
    #[arg(allow_hyphen_values = true, trailing_var_arg = true, value_name = "FLAGS")]
    flags: Vec<OsString>,
}

/// A parsed `cluster` or `cluster join` command line, merged with the config file.
pub(super) struct StartCommandLine {
    /// The definition of `cluster` or of `cluster join`.
    pub(super) command: clap::Command,
    pub(super) matches: ArgMatches,
    /// The `FILE:LINE` location of each flag that the config file set.
    pub(super) locations: BTreeMap<String, String>,
}

impl StartArguments {
    /// Adds `--data-dir` to the flags, unless they have it.
    pub(crate) fn in_data_dir(flags: Vec<String>, data_dir: PathBuf) -> Self {
        let has_data_dir = flags.iter().any(|flag| flag.starts_with("--data-dir"));
        let mut flags: Vec<OsString> = flags.into_iter().map(OsString::from).collect();
        if !has_data_dir {
            flags.push("--data-dir".into());
            flags.push(data_dir.into());
        }
        Self { flags }
    }

    /// Returns the configuration of the next start.
    pub(crate) fn config(&self) -> Result<MachineConfig, Failure> {
        let (config, _join_request) = self.resolve()?.config()?;
        Ok(config)
    }

    pub(super) fn resolve(&self) -> Result<StartCommandLine, Failure> {
        let root = config_file::with_config(Command::command());
        let args = self.command_line(&root)?;
        StartCommandLine::parse(root, args)
    }

    /// Returns the command line that would start the machine, including the program's name.
    fn command_line(&self, root: &clap::Command) -> Result<Vec<OsString>, Failure> {
        let mut args = vec![OsString::from("cluster")];
        args.extend_from_slice(&self.flags);
        if self.flags.first().is_some_and(|word| word == JOIN) {
            return Ok(args);
        }

        let matches = root.clone().ignore_errors(true).try_get_matches_from(&args)?;
        let file = ConfigFile::read(&matches)?;
        let data_dir = &file.data_dir;

        // A directory that cannot be read would look like that of a new machine.
        if let Err(error) = data_dir.read_dir()
            && error.kind() == ErrorKind::PermissionDenied
        {
            return Err(format!("{}: {error}", data_dir.display()).into());
        }

        if self.has_only_data_dir() {
            if let Some(running) = running_command_line(root, data_dir) {
                return Ok(running);
            }
            if let Some(installed) = service::installed_command_line(data_dir) {
                return Ok(installed);
            }
        }

        if has_joined(data_dir) || file.requests_join() {
            args.insert(1, JOIN.into());
        }
        Ok(args)
    }

    /// Returns whether there is no flag other than `--data-dir`.
    fn has_only_data_dir(&self) -> bool {
        match self.flags.as_slice() {
            [] => true,
            [flag] => flag.as_bytes().starts_with(b"--data-dir="),
            [flag, _dir] => flag == "--data-dir",
            _ => false,
        }
    }
}

impl StartCommandLine {
    fn parse(root: clap::Command, args: Vec<OsString>) -> Result<Self, Failure> {
        let ResolvedArgs { mut matches, locations } = config_file::resolve(root.clone(), args)?;
        let Some((name, subcommand_matches)) = matches.remove_subcommand() else {
            return Ok(Self { command: root, matches, locations });
        };

        if name == JOIN
            && let Some(join) = root.find_subcommand(JOIN)
        {
            return Ok(Self { command: join.clone(), matches: subcommand_matches, locations });
        }
        Err(format!("`cluster {name}` starts no machine").into())
    }

    /// Returns the machine's configuration, and the request if the command is `cluster join`.
    pub(super) fn config(&self) -> Result<(MachineConfig, Option<JoinRequest>), Failure> {
        if self.command.get_name() == JOIN {
            let (config, request) = JoinFlags::from_arg_matches(&self.matches)?.into_config();
            return Ok((config, Some(request)));
        }

        let config = MachineConfig::try_from(Flags::from_arg_matches(&self.matches)?)?;
        Ok((config, None))
    }
}

/// Returns the command line of the process that runs the machine in `data_dir`, and changes to its working directory.
///
/// Returns `None` if there is no such process, or if it cannot be inspected because it has exited or is another user's.
fn running_command_line(root: &clap::Command, data_dir: &Path) -> Option<Vec<OsString>> {
    let pid = state_dir::holder(data_dir)?;
    let process_dir = Path::new("/proc").join(pid.as_raw_nonzero().to_string());

    // Each argument ends with a NUL byte.
    let cmdline = std::fs::read(process_dir.join("cmdline")).ok()?;
    let words = cmdline.strip_suffix(b"\0")?.split(|byte| *byte == 0);
    let args: Vec<OsString> = words.map(|word| OsStr::from_bytes(word).to_owned()).collect();

    let original_dir = std::env::current_dir().ok()?;
    std::env::set_current_dir(process_dir.join("cwd")).ok()?;
    if starts_machine(root, &args, data_dir) {
        return Some(args);
    }

    // If the original directory has gone meanwhile, there is nothing to return to.
    let _ = std::env::set_current_dir(original_dir);
    None
}

/// Returns whether `args` starts the machine in `data_dir`. The lock may also be held by another subcommand,
/// or by a binary with a different CLI.
fn starts_machine(root: &clap::Command, args: &[OsString], data_dir: &Path) -> bool {
    let Ok(matches) = root.clone().ignore_errors(true).try_get_matches_from(args) else { return false };
    let flags = match matches.subcommand() {
        None => &matches,
        Some((JOIN, join_flags)) => join_flags,
        Some(_) => return false,
    };

    match ConfigFile::read(flags) {
        Ok(file) => file.data_dir.canonicalize().ok() == data_dir.canonicalize().ok(),
        // If the config file has become invalid since startup, the caller reports the error.
        Err(_) => true,
    }
}
