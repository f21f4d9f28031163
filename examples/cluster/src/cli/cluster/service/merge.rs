//! Merges the flags of `cluster service install` with those of the installed systemd unit. Performs no I/O.

use std::path::Path;

use clap::{Arg, Command};

/// A flag and its value, as they appeared on the command line.
#[derive(Debug)]
struct RawFlag {
    /// The merge key: flags with equal keys replace each other. It is the flag's name, plus the component's
    /// flag name for `--COMPONENT-arg`.
    key: String,
    args: Vec<String>,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct MergedFlags {
    /// The installed unit's flags that the new command line does not set.
    pub(super) kept: Vec<String>,
    pub(super) replaced: Vec<String>,
}

pub(super) fn merge(command: &Command, installed_args: &[String], new_args: &[String]) -> MergedFlags {
    let new_args = split_flags(command, new_args);
    let mut merged = MergedFlags::default();
    for flag in split_flags(command, installed_args) {
        let is_replaced = new_args.iter().any(|new| new.key == flag.key);
        if !is_replaced {
            merged.kept.extend(flag.args);
        } else if !new_args.iter().any(|new| new.args == flag.args) {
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
        .filter(|flag| flag.args[0].starts_with("--") && predicate(&flag.key))
        .flat_map(|flag| flag.args)
        .collect()
}

/// Resolves relative paths in the flags against `cwd`, for a unit with a different working directory.
pub(super) fn with_absolute_paths(command: &Command, new_args: &[String], cwd: &Path) -> Vec<String> {
    let absolute = |RawFlag { key, args: words }: RawFlag| {
        let arg = find_arg(command, key.split('=').next().unwrap_or_default());
        let kind = arg.and_then(|arg| Some(arg.get_value_names()?.first()?.as_str()));
        let value = words.join("=").split_once('=').map(|(_, value)| value.to_owned());
        match (kind, value) {
            (Some("FILE" | "DIR"), Some(path)) => vec![format!("--{key}={}", cwd.join(path).display())],
            // The value parser of a `--COMPONENT-arg` flag resolves file paths against the current directory.
            (Some("NAME=VALUE"), Some(_)) => {
                let matches = command
                    .clone()
                    .no_binary_name(true)
                    .ignore_errors(true)
                    .try_get_matches_from(&words)
                    .ok();
                let parsed = arg.zip(matches).and_then(|(arg, mut matches)| {
                    let value = matches.try_remove_one::<String>(arg.get_id().as_str()).ok()??;
                    Some(format!("--{}={}", arg.get_long()?, value.trim_start_matches('-')))
                });
                parsed.map_or(words, |word| vec![word])
            }
            _ => words,
        }
    };
    split_flags(command, new_args).into_iter().flat_map(absolute).collect()
}

fn find_arg<'c>(command: &'c Command, name: &str) -> Option<&'c Arg> {
    let is_named = |arg: &&Arg| {
        arg.get_long() == Some(name) || arg.get_all_aliases().is_some_and(|all| all.contains(&name))
    };
    command.get_arguments().find(is_named)
}

fn split_flags(command: &Command, args: &[String]) -> Vec<RawFlag> {
    let mut rest = args.iter().cloned();
    let mut flags = Vec::new();
    while let Some(first) = rest.next() {
        let arg = find_arg(command, first.trim_start_matches('-').split('=').next().unwrap_or_default());
        let takes_next = |arg: &Arg| {
            arg.get_action().takes_values() && !arg.is_require_equals_set() && !first.contains('=')
        };
        let mut key = arg.and_then(Arg::get_long).unwrap_or(&first).to_owned();
        let value = if arg.is_some_and(takes_next) { rest.next() } else { None };
        let args = Vec::from_iter([first].into_iter().chain(value));
        if key.ends_with("-arg") {
            key = format!(
                "{key}={}",
                args.join("=").split('=').nth(1).unwrap_or_default().trim_start_matches('-')
            );
        }
        flags.push(RawFlag { key, args });
    }
    flags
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
