//! Merges the flags of `cluster service install` into those of the installed unit. Pure.

use std::path::Path;

use clap::{Arg, Command};

/// One flag with its value, as it was typed.
#[derive(Debug)]
struct Flag {
    /// Flags with the same key replace each other: the name, and for `--ROLE-arg` also the role's flag.
    key: String,
    words: Vec<String>,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Merged {
    /// The earlier flags that were not typed again.
    pub(super) kept: Vec<String>,
    pub(super) replaced: Vec<String>,
}

pub(super) fn merge(command: &Command, earlier: &[String], typed: &[String]) -> Merged {
    let (typed, mut merged) = (split(command, typed), Merged::default());
    for flag in split(command, earlier) {
        let is_replaced = typed.iter().any(|new| new.key == flag.key);
        if !is_replaced {
            merged.kept.extend(flag.words);
        } else if !typed.iter().any(|new| new.words == flag.words) {
            merged.replaced.extend(flag.words);
        }
    }
    merged
}

/// The words of the flags whose names are `wanted`.
pub(crate) fn select(command: &Command, words: &[String], wanted: impl Fn(&str) -> bool) -> Vec<String> {
    split(command, words)
        .into_iter()
        .filter(|flag| flag.words[0].starts_with("--") && wanted(&flag.key))
        .flat_map(|flag| flag.words)
        .collect()
}

/// The flags with their relative paths resolved against `here`, for a unit that runs elsewhere.
pub(super) fn with_absolute_paths(command: &Command, typed: &[String], here: &Path) -> Vec<String> {
    let absolute = |Flag { key, words }: Flag| {
        let arg = find(command, key.split('=').next().unwrap_or_default());
        let kind = arg.and_then(|arg| Some(arg.get_value_names()?.first()?.as_str()));
        let value = words.join("=").split_once('=').map(|(_, value)| value.to_owned());
        match (kind, value) {
            (Some("FILE" | "DIR"), Some(path)) => vec![format!("--{key}={}", here.join(path).display())],
            // The parser of a role's flag resolves a file against the current directory.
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
    split(command, typed).into_iter().flat_map(absolute).collect()
}

fn find<'c>(command: &'c Command, name: &str) -> Option<&'c Arg> {
    let is_named = |arg: &&Arg| {
        arg.get_long() == Some(name) || arg.get_all_aliases().is_some_and(|all| all.contains(&name))
    };
    command.get_arguments().find(is_named)
}

fn split(command: &Command, words: &[String]) -> Vec<Flag> {
    let (mut rest, mut flags) = (words.iter().cloned(), Vec::new());
    while let Some(first) = rest.next() {
        let arg = find(command, first.trim_start_matches('-').split('=').next().unwrap_or_default());
        let takes_next = |arg: &Arg| {
            arg.get_action().takes_values() && !arg.is_require_equals_set() && !first.contains('=')
        };
        let mut key = arg.and_then(Arg::get_long).unwrap_or(&first).to_owned();
        let value = if arg.is_some_and(takes_next) { rest.next() } else { None };
        let words = Vec::from_iter([first].into_iter().chain(value));
        if key.ends_with("-arg") {
            key = format!(
                "{key}={}",
                words.join("=").split('=').nth(1).unwrap_or_default().trim_start_matches('-')
            );
        }
        flags.push(Flag { key, words });
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::cluster::config_file::cluster_command;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(String::from).collect()
    }

    #[test]
    fn service_install_keeps_the_flags_that_are_not_typed_again() {
        let earlier = "--no-demo --data-dir /srv --tls-san=a --kubelet-arg max-pods=5 --kubelet-arg=v=2";
        for (typed, kept, replaced) in [
            ("", earlier, ""),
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
            let expected = Merged { kept: words(kept), replaced: words(replaced) };
            assert_eq!(merge(&cluster_command(), &words(earlier), &words(typed)), expected, "{typed}");
        }
    }

    #[test]
    fn relative_paths_stay_relative_to_where_they_were_typed() {
        let here = std::env::current_dir().unwrap();
        let typed = words("--addons-dir a --no-demo --config=/c --kube-apiserver-arg audit-policy-file=p");
        let expected = format!(
            "--addons-dir={0}/a --no-demo --config=/c --kube-apiserver-arg=audit-policy-file={0}/p",
            here.display()
        );
        assert_eq!(with_absolute_paths(&cluster_command(), &typed, &here).join(" "), expected);
    }
}
