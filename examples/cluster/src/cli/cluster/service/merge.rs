//! Merges the flags of `cluster service install` with those of the installed systemd unit. Performs no I/O.

use std::path::Path;

use clap::{Arg, Command};

/// A flag and its value, as they appeared on the command line.
#[derive(Debug)]
struct RawFlag {
    /// The flag's long name, or the whole word if it is no known flag.
    name: String,
    /// The value, whether it is written as `--NAME VALUE` or as `--NAME=VALUE`.
    value: Option<String>,
    /// The one or two words that spell the flag.
    args: Vec<String>,
}

impl RawFlag {
    /// Returns the merge key: flags with equal keys replace each other.
    fn key(&self) -> String {
        if !self.name.ends_with("-arg") {
            return self.name.clone();
        }

        // Each flag of a component is replaced on its own, so that changing one keeps the others.
        let value = self.value.as_deref().unwrap_or_default();
        let component_flag = before_equals_sign(value).trim_start_matches('-');
        format!("{}={component_flag}", self.name)
    }

    /// Whether this is a `--NAME` flag, as opposed to a short flag or a positional argument.
    fn is_long(&self) -> bool {
        self.args.first().is_some_and(|word| word.starts_with("--"))
    }
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct MergedFlags {
    /// The installed unit's flags that the new command line does not set.
    pub(super) kept: Vec<String>,
    /// The installed unit's flags that the new command line sets differently.
    pub(super) replaced: Vec<String>,
}

/// Sorts the installed unit's flags into kept and replaced ones. A flag that is repeated unchanged is neither.
pub(super) fn merge(command: &Command, installed_args: &[String], new_args: &[String]) -> MergedFlags {
    let new_flags = split_flags(command, new_args);

    let mut merged = MergedFlags::default();
    for flag in split_flags(command, installed_args) {
        let is_set_again = new_flags.iter().any(|new| new.key() == flag.key());
        let is_repeated = new_flags.iter().any(|new| new.args == flag.args);
        if !is_set_again {
            merged.kept.extend(flag.args);
        } else if !is_repeated {
            merged.replaced.extend(flag.args);
        }
    }
    merged
}

/// Returns the arguments of the flags whose names satisfy `predicate`.
pub(crate) fn select_flags(
    command: &Command,
    args: &[String],
    predicate: impl Fn(&str) -> bool,
) -> Vec<String> {
    split_flags(command, args)
        .into_iter()
        .filter(|flag| flag.is_long() && predicate(&flag.key()))
        .flat_map(|flag| flag.args)
        .collect()
}

/// Returns the value of the last flag with this long name.
pub(super) fn last_value(command: &Command, args: &[String], name: &str) -> Option<String> {
    split_flags(command, args).into_iter().rfind(|flag| flag.is_long() && flag.name == name)?.value
}

/// Resolves relative paths in the flags against `cwd`, for a unit with a different working directory.
pub(super) fn with_absolute_paths(command: &Command, new_args: &[String], cwd: &Path) -> Vec<String> {
    let mut resolved = Vec::new();
    for flag in split_flags(command, new_args) {
        match absolute_form(command, &flag, cwd) {
            Some(word) => resolved.push(word),
            None => resolved.extend(flag.args),
        }
    }
    resolved
}

/// Returns a flag as one `--NAME=VALUE` with absolute paths, or `None` if it is to stay as it is.
fn absolute_form(command: &Command, flag: &RawFlag, cwd: &Path) -> Option<String> {
    let arg = find_arg(command, &flag.name)?;
    let value = flag.value.as_deref()?;

    // The placeholder that `--help` shows for the value tells whether it is a path, or may contain one.
    let placeholder = arg.get_value_names()?.first()?;
    match placeholder.as_str() {
        "FILE" | "DIR" => Some(format!("--{}={}", flag.name, cwd.join(value).display())),
        "NAME=VALUE" => parse_component_flag(command, arg, &flag.args),
        _ => None,
    }
}

/// Passes a `--COMPONENT-arg` through its value parser, which resolves file paths against the current directory.
fn parse_component_flag(command: &Command, arg: &Arg, args: &[String]) -> Option<String> {
    // An invalid flag stays as it is, and is reported when the unit's arguments are validated.
    let parser = command.clone().no_binary_name(true).ignore_errors(true);
    let mut matches = parser.try_get_matches_from(args).ok()?;
    let Ok(Some(value)) = matches.try_remove_one::<String>(arg.get_id().as_str()) else { return None };

    Some(format!("--{}={}", arg.get_long()?, value.trim_start_matches('-')))
}

/// Groups arguments into flags with their values. A word that is no known flag stands alone.
fn split_flags(command: &Command, args: &[String]) -> Vec<RawFlag> {
    let mut words = args.iter();
    let mut flags = Vec::new();
    while let Some(word) = words.next() {
        let arg = find_arg(command, before_equals_sign(word.trim_start_matches('-')));

        let mut args = vec![word.clone()];
        let mut value = word.split_once('=').map(|(_, value)| value.to_owned());
        if value.is_none()
            && arg.is_some_and(takes_separate_value)
            && let Some(next) = words.next()
        {
            args.push(next.clone());
            value = Some(next.clone());
        }

        let name = arg.and_then(Arg::get_long).unwrap_or(word).to_owned();
        flags.push(RawFlag { name, value, args });
    }
    flags
}

/// Finds a flag by its long name or by an alias.
fn find_arg<'c>(command: &'c Command, name: &str) -> Option<&'c Arg> {
    command.get_arguments().find(|arg| {
        arg.get_long() == Some(name) || arg.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
    })
}

fn takes_separate_value(arg: &Arg) -> bool {
    arg.get_action().takes_values() && !arg.is_require_equals_set()
}

fn before_equals_sign(text: &str) -> &str {
    text.split_once('=').map_or(text, |(before, _)| before)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::cluster::config_file::cluster_command;

    fn split_args(line: &str) -> Vec<String> {
        line.split_whitespace().map(String::from).collect()
    }

    #[test]
    fn service_install_keeps_flags_that_are_not_overridden() {
        let installed_args =
            "--no-demo --data-dir /srv --tls-san=a --kubelet-arg max-pods=5 --kubelet-arg=v=2";
        for (new_args, kept, replaced) in [
            ("", installed_args, ""),
            (
                "--gateway-api --data-dir /srv",
                "--no-demo --tls-san=a --kubelet-arg max-pods=5 --kubelet-arg=v=2",
                "",
            ),
            (
                "--tls-san b --kubelet-arg=--max-pods=9",
                "--no-demo --data-dir /srv --kubelet-arg=v=2",
                "--tls-san=a --kubelet-arg max-pods=5",
            ),
        ] {
            let expected = MergedFlags { kept: split_args(kept), replaced: split_args(replaced) };
            assert_eq!(
                merge(&cluster_command(), &split_args(installed_args), &split_args(new_args)),
                expected,
                "{new_args}"
            );
        }
    }

    #[test]
    fn service_install_resolves_relative_paths_against_cwd() {
        let cwd = std::env::current_dir().unwrap();
        let new_args =
            split_args("--addons-dir a --no-demo --config=/c --kube-apiserver-arg audit-policy-file=p");
        let expected = format!(
            "--addons-dir={0}/a --no-demo --config=/c --kube-apiserver-arg=audit-policy-file={0}/p",
            cwd.display()
        );
        assert_eq!(with_absolute_paths(&cluster_command(), &new_args, &cwd).join(" "), expected);
    }
}
