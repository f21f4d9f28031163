//! The `cluster config` subcommands, which validate and show the configuration.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, CommandFactory, FromArgMatches, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_machine::internal::{EffectiveSetting, SettingSource, effective_settings};
use kube_cluster_machine::{CustomBackends, JoinRequest, MachineConfig, admin, has_joined};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir;

use super::join::JoinFlags;
use crate::cli::cluster::config_file::{
    COMMAND_LINE_ONLY_FLAGS, ConfigFile, REDACTED, ResolvedArgs, SECRET_FLAGS,
};
use crate::cli::cluster::{Flags, config_file, service};

const JOIN: &str = "join";
/// The maximum width of the VALUE column. Longer values overflow it.
const MAX_VALUE_WIDTH: usize = 44;

#[derive(Subcommand, Debug)]
pub(super) enum ConfigCommand {
    /// Validate the configuration and the files that it references, as startup would. Does not start or
    /// change anything.
    Validate(StartArguments),
    /// Print the value that each setting has at the next start, and where it comes from. Secrets are redacted.
    Show(StartArguments),
}

#[derive(Args, Debug)]
pub(super) struct StartArguments {
    /// The flags of `cluster`, or `join` and its flags. If only --data-dir is given, the flags of the running
    /// process or of its systemd unit are used.
    #[arg(allow_hyphen_values = true, trailing_var_arg = true, value_name = "FLAGS")]
    flags: Vec<OsString>,
}

impl ConfigCommand {
    pub(super) async fn run(self, backends: CustomBackends) -> Result<(), Failure> {
        let (Self::Validate(arguments) | Self::Show(arguments)) = &self;
        let root = config_file::with_config(super::Command::command());
        let terminal = Progress::new();
        let start = StartCommandLine::parse(&root, arguments.command_line(&root)?)?;
        let (config, request) = start.config()?;
        let config = assign!(config; backends);
        if let Self::Validate(_) = self {
            admin::validate_config(config, request.as_ref()).await?;
            terminal.say("the configuration is valid");
        } else {
            terminal.say(&format_table(&start.rows(effective_settings(config).await?)));
        }
        Ok(())
    }
}

impl StartArguments {
    /// Adds `--data-dir` to the flags, unless they have it.
    pub(super) fn in_data_dir(flags: Vec<String>, data_dir: PathBuf) -> Self {
        let has_data_dir = flags.iter().any(|flag| flag.starts_with("--data-dir"));
        let added = ["--data-dir".into(), data_dir.into()].into_iter().filter(|_| !has_data_dir);
        Self { flags: flags.into_iter().map(OsString::from).chain(added).collect() }
    }

    pub(super) fn config(&self) -> Result<MachineConfig, Failure> {
        let root = config_file::with_config(super::Command::command());
        Ok(StartCommandLine::parse(&root, self.command_line(&root)?)?.config()?.0)
    }

    /// Returns the command line that would start the machine. It uses `join` if the machine has joined a
    /// cluster, or if the config file names a cluster to join.
    fn command_line(&self, root: &clap::Command) -> Result<Vec<OsString>, Failure> {
        let with_argv0 = |args: &[OsString]| [&["cluster".into()], args].concat();
        if self.flags.first().is_some_and(|word| word == JOIN) {
            return Ok(with_argv0(&self.flags));
        }
        let matches = root.clone().ignore_errors(true).try_get_matches_from(with_argv0(&self.flags))?;
        let file = ConfigFile::read(&matches)?;
        let dir = &file.data_dir;
        if let Err(error) = dir.read_dir()
            && error.kind() == std::io::ErrorKind::PermissionDenied
        {
            return Err(format!("{}: {error}", dir.display()).into());
        }
        let has_only_data_dir = match &self.flags[..] {
            [flag] => flag.as_bytes().starts_with(b"--data-dir="),
            [flag, _] => flag == "--data-dir",
            flags => flags.is_empty(),
        };
        if has_only_data_dir
            && let Some(args) =
                running_command_line(root, dir).or_else(|| service::installed_command_line(dir))
        {
            return Ok(args);
        }
        let joins = has_joined(dir) || file.requests_join();
        Ok(with_argv0(&[Vec::from_iter(joins.then(|| JOIN.into())), self.flags.clone()].concat()))
    }
}

/// Returns the command line of the process that holds the data directory's lock. Changes to that process's
/// working directory, so that relative paths resolve.
fn running_command_line(root: &clap::Command, data_dir: &Path) -> Option<Vec<OsString>> {
    let process = Path::new("/proc").join(state_dir::holder(data_dir)?.as_raw_nonzero().to_string());
    let bytes = std::fs::read(process.join("cmdline")).ok()?;
    let args = bytes.strip_suffix(b"\0")?.split(|byte| *byte == 0);
    let args = Vec::from_iter(args.map(|word| std::ffi::OsStr::from_bytes(word).to_owned()));
    let original_dir = std::env::current_dir().ok()?;
    std::env::set_current_dir(process.join("cwd")).ok()?;
    if starts_machine(root, &args, data_dir) {
        return Some(args);
    }
    let _ = std::env::set_current_dir(original_dir);
    None
}

/// Returns whether `args` starts the machine in `data_dir`. The lock may also be held by another subcommand,
/// or by a binary with a different CLI.
fn starts_machine(root: &clap::Command, args: &[OsString], data_dir: &Path) -> bool {
    let Ok(matches) = root.clone().ignore_errors(true).try_get_matches_from(args) else { return false };
    let (name, flags) = matches.subcommand().unwrap_or((JOIN, &matches));
    // If the config file has become invalid since startup, the caller reports the error.
    let is_same = |file: ConfigFile| file.data_dir.canonicalize().ok() == data_dir.canonicalize().ok();
    name == JOIN && ConfigFile::read(flags).map_or(true, is_same)
}

/// A parsed `cluster` or `cluster join` command line.
struct StartCommandLine<'c> {
    command: &'c clap::Command,
    matches: ArgMatches,
    locations: BTreeMap<String, String>,
}

struct SettingRow {
    key: String,
    value: String,
    source: String,
}

impl<'c> StartCommandLine<'c> {
    fn parse(root: &'c clap::Command, args: Vec<OsString>) -> Result<Self, Failure> {
        let ResolvedArgs { mut matches, locations } =
            config_file::resolve(root.clone(), args).map_err(|error| config_file::cause(&error))?;
        match (matches.remove_subcommand(), root.find_subcommand(JOIN)) {
            (None, _) => Ok(Self { command: root, matches, locations }),
            (Some((name, matches)), Some(command)) if name == JOIN => {
                Ok(Self { command, matches, locations })
            }
            (Some((name, _)), _) => Err(format!("`cluster {name}` starts no machine").into()),
        }
    }

    fn config(&self) -> Result<(MachineConfig, Option<JoinRequest>), Failure> {
        if self.command.get_name() != JOIN {
            return Ok((Flags::from_arg_matches(&self.matches)?.try_into()?, None));
        }
        let (config, request) = JoinFlags::from_arg_matches(&self.matches)?.into_config();
        Ok((config, Some(request)))
    }

    /// Returns a table row for each flag, and for each setting that a joined machine inherits from the
    /// cluster and that has no flag.
    fn rows(&self, mut settings: BTreeMap<String, EffectiveSetting>) -> Vec<SettingRow> {
        let is_shown =
            |arg: &&Arg| !arg.is_hide_set() && !COMMAND_LINE_ONLY_FLAGS.contains(&config_file::key(arg));
        let flags = self.command.get_arguments().filter(is_shown);
        let mut rows = Vec::from_iter(flags.map(|arg| self.row(arg, settings.remove(config_file::key(arg)))));
        let inherited =
            settings.into_iter().filter(|(_, setting)| setting.origin != SettingSource::Configuration);
        rows.extend(inherited.map(|(key, EffectiveSetting { value, origin, .. })| SettingRow {
            key,
            value,
            source: origin.to_string(),
        }));
        rows.sort_by(|a, b| a.key.cmp(&b.key));
        rows
    }

    fn row(&self, arg: &Arg, setting: Option<EffectiveSetting>) -> SettingRow {
        let key = config_file::key(arg).to_owned();
        let id = arg.get_id().as_str();
        let is_on_command_line = self.matches.value_source(id) == Some(ValueSource::CommandLine);
        let explicit_source =
            self.locations.get(&key).cloned().or(is_on_command_line.then(|| "command line".to_owned()));
        let source = match (
            explicit_source,
            setting.as_ref().filter(|setting| setting.origin != SettingSource::Configuration),
        ) {
            (Some(explicit_source), Some(setting)) if setting.overrides => {
                format!("{}; overrides {explicit_source}", setting.origin)
            }
            (Some(explicit_source), _) => explicit_source,
            (None, Some(setting)) => setting.origin.to_string(),
            (None, None) => "default".to_owned(),
        };
        let raw = self.matches.get_raw(id).into_iter().flatten().map(|value| value.to_string_lossy());
        let value = setting.map_or_else(|| Vec::from_iter(raw).join(","), |setting| setting.value);
        let value =
            documented_default(arg).filter(|_| value.is_empty() && source == "default").unwrap_or(value);
        SettingRow { key, value, source }
    }
}

/// Extracts the default from a flag's help text, for defaults that are applied after parsing.
fn documented_default(arg: &Arg) -> Option<String> {
    let help = arg.get_help()?.to_string();
    Some(format!("({})", help.split_once("[default: ")?.1.split_once(']')?.0))
}

impl SettingRow {
    fn redacted_value(&self) -> String {
        match self.value.as_str() {
            "" => "-".to_owned(),
            _ if SECRET_FLAGS.contains(&self.key.as_str()) => REDACTED.to_owned(),
            value => Vec::from_iter(value.split("://").enumerate().map(redact_user_info)).join("://"),
        }
    }
}

/// Redacts the URL userinfo in one segment of a value split at `://`. Every segment but the first starts with
/// a URL authority.
fn redact_user_info((position, part): (usize, &str)) -> String {
    let authority = part.split('/').next().unwrap_or_default();
    match authority.rfind('@').filter(|_| position > 0) {
        Some(at) => format!("{REDACTED}{}", &part[at..]),
        None => part.to_owned(),
    }
}

fn format_table(rows: &[SettingRow]) -> String {
    let cells = rows.iter().map(|row| (row.key.as_str(), row.redacted_value(), row.source.as_str()));
    let cells = Vec::from_iter([("KEY", "VALUE".to_owned(), "SOURCE")].into_iter().chain(cells));
    let keys = cells.iter().map(|(key, ..)| key.len()).max().unwrap_or_default();
    let widths = cells.iter().map(|(_, value, _)| value.len()).filter(|width| *width <= MAX_VALUE_WIDTH);
    let values = widths.max().unwrap_or_default();
    let lines = cells.iter().map(|(key, value, source)| format!("{key:keys$}   {value:values$}   {source}"));
    Vec::from_iter(lines).join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_show_redacts_secrets_and_url_passwords() {
        let shown = |key: &str, value: &str| {
            SettingRow { key: key.into(), value: value.into(), source: String::new() }.redacted_value()
        };
        assert_eq!(shown("token", "abcdef.0123456789abcdef"), REDACTED);
        assert_eq!(shown("token", ""), "-");
        assert_eq!(
            shown("store", "etcd=https://a:b@c:1,https://d/e@f"),
            "etcd=https://<redacted>@c:1,https://d/e@f"
        );
    }
}
