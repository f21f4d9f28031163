//! `cluster config`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, Args, CommandFactory, FromArgMatches, Subcommand};
use kube_cluster_compose::Failure;
use kube_cluster_machine::admin::{Origin, Setting};
use kube_cluster_machine::{Backends, JoinRequest, MachineConfig, admin, has_joined};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir;
use kube_cluster_programs::stock_flags::cause;

use super::join::JoinFlags;
use crate::cli::cluster::config_file::{ConfigFile, ONE_TIME, REDACTED, Resolved, SECRETS};
use crate::cli::cluster::{Flags, config_file, service};

const JOIN: &str = "join";
/// Longer values do not widen their column.
const MAX_VALUE_WIDTH: usize = 44;

#[derive(Subcommand, Debug)]
pub(super) enum ConfigCommand {
    /// Fail if a start would refuse the configuration, or a file that it names. Starts and changes nothing.
    Validate(StartArguments),
    /// Print the value that each setting has at the next start, and where it comes from. Secrets are redacted.
    Show(StartArguments),
}

#[derive(Args, Debug)]
pub(super) struct StartArguments {
    /// The flags of `cluster`, or `join` and its flags. With none but --data-dir, those of the machine's process or of its systemd unit are taken.
    #[arg(allow_hyphen_values = true, trailing_var_arg = true, value_name = "FLAGS")]
    flags: Vec<OsString>,
}

impl ConfigCommand {
    pub(super) async fn run(self, backends: Backends) -> Result<(), Failure> {
        let (Self::Validate(arguments) | Self::Show(arguments)) = &self;
        let (root, terminal) = (config_file::with_config(super::Command::command()), Progress::new());
        let start = Start::parse(&root, arguments.command_line(&root)?)?;
        let (config, request) = start.config()?;
        let config = assign!(config; backends);
        if let Self::Validate(_) = self {
            admin::validate_config(config, request.as_ref()).await?;
            terminal.say("the configuration is valid");
        } else {
            terminal.say(&table(&start.rows(admin::effective_settings(config).await?)));
        }
        Ok(())
    }
}

impl StartArguments {
    /// The command line that would start the machine, with `join` if it has joined or its file says so.
    fn command_line(&self, root: &clap::Command) -> Result<Vec<OsString>, Failure> {
        let line = |words: &[OsString]| [&["cluster".into()], words].concat();
        if self.flags.first().is_some_and(|word| word == JOIN) {
            return Ok(line(&self.flags));
        }
        let typed = root.clone().ignore_errors(true).try_get_matches_from(line(&self.flags))?;
        let file = ConfigFile::read(&typed)?;
        let dir = &file.data_dir;
        if let Err(error) = dir.read_dir()
            && error.kind() == std::io::ErrorKind::PermissionDenied
        {
            return Err(format!("{}: {error}", dir.display()).into());
        }
        let names_only_the_directory = match &self.flags[..] {
            [flag] => flag.as_bytes().starts_with(b"--data-dir="),
            [flag, _] => flag == "--data-dir",
            flags => flags.is_empty(),
        };
        if names_only_the_directory
            && let Some(words) = running_command_line(root, dir).or_else(|| service::command_line(dir))
        {
            return Ok(words);
        }
        let joins = has_joined(dir) || (file.text("address").is_some() && !dir.join("pki/ca.key").exists());
        Ok(line(&[Vec::from_iter(joins.then(|| JOIN.into())), self.flags.clone()].concat()))
    }
}

/// The command line of the process that runs the machine. Changes to its working directory, to which its paths are relative.
fn running_command_line(root: &clap::Command, data_dir: &Path) -> Option<Vec<OsString>> {
    let process = Path::new("/proc").join(state_dir::holder(data_dir)?.as_raw_nonzero().to_string());
    let bytes = std::fs::read(process.join("cmdline")).ok()?;
    let words = bytes.strip_suffix(b"\0")?.split(|byte| *byte == 0);
    let words = Vec::from_iter(words.map(|word| std::ffi::OsStr::from_bytes(word).to_owned()));
    let own_dir = std::env::current_dir().ok()?;
    std::env::set_current_dir(process.join("cwd")).ok()?;
    if starts_machine(root, &words, data_dir) {
        return Some(words);
    }
    let _ = std::env::set_current_dir(own_dir);
    None
}

/// The lock may also be held by another subcommand, or by a program with a command line of its own.
fn starts_machine(root: &clap::Command, words: &[OsString], data_dir: &Path) -> bool {
    let Ok(matches) = root.clone().ignore_errors(true).try_get_matches_from(words) else { return false };
    let (name, flags) = matches.subcommand().unwrap_or((JOIN, &matches));
    // A file that has become invalid since the start is for the caller to report.
    let is_same = |file: ConfigFile| file.data_dir.canonicalize().ok() == data_dir.canonicalize().ok();
    name == JOIN && ConfigFile::read(flags).map_or(true, is_same)
}

/// A parsed `cluster` or `cluster join`.
struct Start<'c> {
    command: &'c clap::Command,
    matches: ArgMatches,
    locations: BTreeMap<String, String>,
}

struct Row {
    key: String,
    value: String,
    source: String,
}

impl<'c> Start<'c> {
    fn parse(root: &'c clap::Command, words: Vec<OsString>) -> Result<Self, Failure> {
        let Resolved { mut matches, locations } =
            config_file::resolve(root.clone(), words).map_err(|error| cause(&error))?;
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

    /// A row for each flag, and for what a joined machine has from the cluster without a flag.
    fn rows(&self, mut settings: BTreeMap<String, Setting>) -> Vec<Row> {
        let is_shown = |arg: &&Arg| !arg.is_hide_set() && !ONE_TIME.contains(&config_file::key(arg));
        let flags = self.command.get_arguments().filter(is_shown);
        let mut rows = Vec::from_iter(flags.map(|arg| self.row(arg, settings.remove(config_file::key(arg)))));
        let inherited = settings.into_iter().filter(|(_, setting)| setting.origin != Origin::Configuration);
        rows.extend(inherited.map(|(key, Setting { value, origin, .. })| Row {
            key,
            value,
            source: origin.to_string(),
        }));
        rows.sort_by(|a, b| a.key.cmp(&b.key));
        rows
    }

    fn row(&self, arg: &Arg, setting: Option<Setting>) -> Row {
        let (key, id) = (config_file::key(arg).to_owned(), arg.get_id().as_str());
        let is_typed = self.matches.value_source(id) == Some(ValueSource::CommandLine);
        let stated = self.locations.get(&key).cloned().or(is_typed.then(|| "command line".to_owned()));
        let source =
            match (stated, setting.as_ref().filter(|setting| setting.origin != Origin::Configuration)) {
                (Some(stated), Some(setting)) if setting.overrides => {
                    format!("{}; overrides {stated}", setting.origin)
                }
                (Some(stated), _) => stated,
                (None, Some(setting)) => setting.origin.to_string(),
                (None, None) => "default".to_owned(),
            };
        let raw = self.matches.get_raw(id).into_iter().flatten().map(|value| value.to_string_lossy());
        let value = setting.map_or_else(|| Vec::from_iter(raw).join(","), |setting| setting.value);
        let value =
            documented_default(arg).filter(|_| value.is_empty() && source == "default").unwrap_or(value);
        Row { key, value, source }
    }
}

/// A default that only the flag's help has, since it is applied later.
fn documented_default(arg: &Arg) -> Option<String> {
    let help = arg.get_help()?.to_string();
    Some(format!("({})", help.split_once("[default: ")?.1.split_once(']')?.0))
}

impl Row {
    fn shown_value(&self) -> String {
        match self.value.as_str() {
            "" => "-".to_owned(),
            _ if SECRETS.contains(&self.key.as_str()) => REDACTED.to_owned(),
            value => Vec::from_iter(value.split("://").enumerate().map(without_user_info)).join("://"),
        }
    }
}

/// One of the parts between `://`, of which all but the first begin with a URL's authority.
fn without_user_info((position, part): (usize, &str)) -> String {
    let authority = part.split('/').next().unwrap_or_default();
    match authority.rfind('@').filter(|_| position > 0) {
        Some(at) => format!("{REDACTED}{}", &part[at..]),
        None => part.to_owned(),
    }
}

fn table(rows: &[Row]) -> String {
    let cells = rows.iter().map(|row| (row.key.as_str(), row.shown_value(), row.source.as_str()));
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
    fn secrets_and_passwords_in_urls_are_redacted() {
        let shown = |key: &str, value: &str| {
            Row { key: key.into(), value: value.into(), source: String::new() }.shown_value()
        };
        assert_eq!(shown("token", "abcdef.0123456789abcdef"), REDACTED);
        assert_eq!(shown("token", ""), "-");
        assert_eq!(
            shown("store", "etcd=https://a:b@c:1,https://d/e@f"),
            "etcd=https://<redacted>@c:1,https://d/e@f"
        );
    }
}
