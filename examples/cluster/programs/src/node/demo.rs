//! The commands in the demo image, which are this executable under other names.
//!
//! `demo`, the image's entry point, serves the pod's name over HTTP on port 8080. `sh` runs command lines. A
//! few small tools make `kubectl exec` and `kubectl run` usable on a host without other images.

mod serve;
mod shell;
mod tools;

use std::ffi::OsString;
use std::path::Path;

/// A command in the demo image, which takes its arguments and returns an exit code.
type DemoCommand = fn(&[String]) -> i32;

/// The demo image's commands by name, each installed as `/bin/NAME`.
const COMMANDS: [(&str, DemoCommand); 13] = [
    ("demo", serve::main),
    ("sh", shell::main),
    ("cat", shell::builtin),
    ("echo", shell::builtin),
    ("head", shell::builtin),
    ("rm", shell::builtin),
    ("sleep", shell::builtin),
    ("test", shell::builtin),
    ("date", tools::date),
    ("env", tools::env),
    ("get", tools::get),
    ("ls", tools::ls),
    ("tick", tools::tick),
];

/// The names under which the demo image installs this executable.
pub fn names() -> impl Iterator<Item = &'static str> {
    COMMANDS.iter().map(|(name, _)| *name)
}

/// If `argv[0]` names a command of the demo image, runs it and exits the process. Binaries that serve as the
/// demo image must call this first.
pub fn maybe_run() {
    let arguments: Vec<String> = std::env::args_os().map(lossy).collect();
    let started_as = arguments.first().map(Path::new).and_then(Path::file_name).and_then(|n| n.to_str());
    if let Some((_, program)) = COMMANDS.iter().find(|(name, _)| Some(*name) == started_as) {
        std::process::exit(program(&arguments));
    }
}

fn lossy(argument: OsString) -> String {
    argument.to_string_lossy().into_owned()
}

/// Runs a future on a single-threaded runtime, to keep demo containers small.
fn block_on<T>(future: impl Future<Output = T>) -> std::io::Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(tokio::task::LocalSet::new().block_on(&runtime, future))
}
