//! The demo image's `sh`, and its builtins as executables. `deno_task_shell` interprets the lines.

use std::collections::HashMap;
use std::io::{BufRead, IsTerminal, Write};

use super::tools::print_error;

/// The exit code for a wrong command line or a syntax error.
const EXIT_USAGE: i32 = 2;

/// Runs `sh -c LINE`, `sh < FILE` or an interactive prompt. Each line runs separately, so `cd` and `export`
/// do not persist.
pub(super) fn main(arguments: &[String]) -> i32 {
    match arguments {
        [] | [_] => read_lines(),
        [_, flag, line, ..] if flag == "-c" => run(line),
        _ => {
            print_error("usage: sh [-c LINE]");
            EXIT_USAGE
        }
    }
}

/// Runs a shell builtin, such as `cat`, that was invoked as an executable.
pub(super) fn builtin(arguments: &[String]) -> i32 {
    let program = arguments.first().map_or("", String::as_str);
    let mut line = program.rsplit('/').next().unwrap_or(program).to_owned();

    // The arguments are quoted, so that the shell does not split or expand them again.
    for argument in arguments.iter().skip(1) {
        let escaped = argument.replace('\'', r"'\''");
        line.push_str(&format!(" '{escaped}'"));
    }
    run(&line)
}

fn run(line: &str) -> i32 {
    let list = match deno_task_shell::parser::parse(line) {
        Ok(list) => list,
        Err(error) => {
            print_error(&format!("sh: {error:#}"));
            return EXIT_USAGE;
        }
    };

    let directory = std::env::current_dir().unwrap_or_else(|_| "/".into());
    let execution = deno_task_shell::execute(
        list,
        std::env::vars_os().collect(),
        directory,
        HashMap::new(),
        deno_task_shell::KillSignal::default(),
    );
    super::block_on(execution).unwrap_or(1)
}

/// Runs the lines of standard input until its end or `exit`, and returns the last exit code.
fn read_lines() -> i32 {
    let is_interactive = std::io::stdin().is_terminal();
    let mut last_code = 0;

    loop {
        if is_interactive {
            // The commands work without a prompt too.
            let mut stdout = std::io::stdout();
            let _ = stdout.write_all(b"$ ").and_then(|()| stdout.flush());
        }

        let mut line = String::new();
        let Ok(1..) = std::io::stdin().lock().read_line(&mut line) else { return last_code };

        let line = line.trim();
        if line == "exit" {
            return last_code;
        }
        if let Some(argument) = line.strip_prefix("exit ")
            && let Ok(code) = argument.trim().parse()
        {
            return code;
        }
        if !line.is_empty() {
            last_code = run(line);
        }
    }
}
