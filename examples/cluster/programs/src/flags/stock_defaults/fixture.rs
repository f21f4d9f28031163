//! Compares a binary's defaults with the `--help` of the stock one.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::{Arg, Parser};
use kube_api_values::duration;
use regex::Regex;

use super::table::{self, StockDefault};
use crate::flags::stock_flags::{self, IgnoredFlag};

const REVIEWED: &str = include_str!("reviewed.txt");

/// Parses a command line as the binary does.
pub(crate) fn parse<F: Parser>(line: &str) -> F {
    let command = stock_flags::command::<F>(&[]).no_binary_name(true);
    F::from_arg_matches(&command.try_get_matches_from(line.split_whitespace()).unwrap()).unwrap()
}

/// Asserts that each stock flag that is accepted has the same default, is in the table, or is listed as ignored.
///
/// `changes_nothing` is asked about `--FLAG=STOCK_DEFAULT` where clap does not know the default.
pub(crate) fn assert_matches_stock<F: Parser>(
    ignored: &[IgnoredFlag],
    changes_nothing: impl Fn(&str) -> bool,
) {
    let command = F::command();
    let program = command.get_name();
    let rows = table::rows(program);
    let Some(stock) = stock_defaults(program) else {
        return test_support::skip(&format!("needs a stock {program}"));
    };

    stock_flags::command::<F>(ignored).debug_assert();
    for flag in rows.iter().filter_map(StockDefault::flag) {
        let is_accepted = command.get_arguments().any(|arg| arg.get_long() == Some(flag));
        assert!(is_accepted && stock.contains_key(flag), "the table has the unknown flag --{flag}");
    }

    let mut unexplained = Vec::new();
    for arg in command.get_arguments() {
        let Some(flag) = arg.get_long() else { continue };
        let Some(theirs) = stock.get(flag) else { continue };

        let entry = if theirs.is_empty() { flag.to_owned() } else { format!("{flag}={theirs}") };
        let is_explained = match rows.iter().find(|row| row.flag() == Some(flag)) {
            Some(StockDefault::Flag { value, .. } | StockDefault::Field { value, .. }) => {
                is_equal(value, theirs)
            }
            Some(StockDefault::Unset { .. }) => theirs.is_empty(),
            Some(StockDefault::Computed { .. } | StockDefault::Differs { .. }) => true,
            None if declared_default(arg).is_some_and(|ours| is_equal(&ours, theirs)) => true,
            None => !theirs.is_empty() && changes_nothing(&format!("--{entry}")),
        };

        if !is_explained && !is_reviewed(program, &entry) {
            unexplained.push(entry);
        }
    }
    assert!(unexplained.is_empty(), "{program}: add to table.rs or reviewed.txt: {}", unexplained.join(" "));
}

fn is_reviewed(program: &str, entry: &str) -> bool {
    let sections = REVIEWED.split("\n[").filter_map(|section| section.split_once("]\n"));
    let lines =
        sections.filter(|(programs, _)| programs.contains(program)).flat_map(|(_, body)| body.lines());
    lines.filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace).any(|word| word == entry)
}

fn is_equal(ours: &str, theirs: &str) -> bool {
    let as_duration = |text| duration::parse(text).ok();
    ours == theirs || as_duration(ours).is_some_and(|ours| as_duration(theirs) == Some(ours))
}

fn declared_default(arg: &Arg) -> Option<String> {
    if !arg.get_action().takes_values() {
        return Some("false".to_owned());
    }

    let value = arg.get_default_values().first()?;
    Some(value.to_string_lossy().into_owned())
}

/// Finds a stock binary in the directory of the real `kube-apiserver` on the `PATH`.
fn stock_binary(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    let server =
        std::env::split_paths(&path).find_map(|dir| dir.join("kube-apiserver").canonicalize().ok())?;
    Some(server.with_file_name(program)).filter(|binary| binary.exists())
}

/// Returns the default of each flag. It is empty where `--help` shows none, so that absence may mean anything.
fn stock_defaults(program: &str) -> Option<BTreeMap<String, String>> {
    let output = std::process::Command::new(stock_binary(program)?).arg("--help").output().unwrap();
    let help = String::from_utf8(output.stdout).unwrap();
    let flag_start = Regex::new(r"(?m)^ {2,6}(-\w, )?--").unwrap();
    let default = Regex::new(r#"(?m)\(default ["\[]?(\S*?)["\]]?\)( \(DEPRECATED|$)"#).unwrap();

    let mut defaults = BTreeMap::new();
    for flag_help in flag_start.split(&help).skip(1) {
        let (name, rest) = flag_help.split_once(' ').unwrap();
        let value = match default.captures(rest) {
            Some(found) => found[1].to_owned(),
            // Only a boolean has no type after its name.
            None if rest.starts_with(' ') => "false".to_owned(),
            None => String::new(),
        };
        defaults.insert(name.to_owned(), value);
    }
    Some(defaults)
}
