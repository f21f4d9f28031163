use std::io::Write;
use std::path::Path;

/// The file listing the reasons for which CI may skip a test. The shell scenarios read it too.
const ALLOWED_SKIPS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../.ci/allowed-skips");

/// Reports that the calling test, or a part of it, does not run: prints `SKIPPED <test>: <reason>` on stderr.
///
/// # Panics
/// Panics under `CI=true`, unless `.ci/allowed-skips` lists the reason.
#[track_caller]
pub fn skip(reason: &str) {
    if std::env::var_os("CI").is_some_and(|ci| ci == "true") {
        let list = std::fs::read_to_string(ALLOWED_SKIPS).unwrap_or_default();
        assert!(is_listed(&list, reason), "the test {reason}, and .ci/allowed-skips does not let CI skip it");
    }
    let line = format!("SKIPPED {}: {reason}\n", std::thread::current().name().unwrap_or("unnamed test"));
    // The test harness would capture eprintln!. One write keeps the lines of parallel tests apart.
    let _ = std::io::stderr().write_all(line.as_bytes());
}

/// Returns `available`, and calls [`skip`] if it is false. The reason reads like `needs loop devices`.
#[must_use]
#[track_caller]
pub fn require(available: bool, reason: &str) -> bool {
    if !available {
        skip(reason);
    }
    available
}

/// Whether this process runs as root. Calls [`skip`] if not.
#[must_use]
#[track_caller]
pub fn require_root() -> bool {
    require(rustix::process::geteuid().is_root(), "needs root")
}

/// Whether all programs are on the `PATH`. Calls [`skip`] if not.
#[must_use]
#[track_caller]
pub fn require_programs(programs: &[&str]) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_installed =
        |program: &str| std::env::split_paths(&path).any(|dir| is_executable(&dir.join(program)));
    let missing = programs.iter().find(|program| !is_installed(program));
    if let Some(program) = missing {
        skip(&format!("needs {program}"));
    }
    missing.is_none()
}

fn is_executable(path: &Path) -> bool {
    path.is_file() && rustix::fs::access(path, rustix::fs::Access::EXEC_OK).is_ok()
}

/// Whether the allowlist contains `reason`. Each entry has the form `<reason> # <why CI cannot avoid it>`.
fn is_listed(list: &str, reason: &str) -> bool {
    list.lines().filter_map(|line| line.split_once(" # ")).any(|(listed, _)| listed == reason)
}

#[cfg(test)]
mod tests {
    use std::process::{Command, Output};

    use super::*;

    #[test]
    fn allowed_skip_needs_exact_reason_and_justification() {
        let list = "# needs root # a comment\nneeds a GPU # CI has none\nneeds etcd\n";
        assert!(is_listed(list, "needs a GPU"));
        for reason in ["needs root", "needs etcd", "needs a", ""] {
            assert!(!is_listed(list, reason), "{reason}");
        }
    }

    #[test]
    #[ignore = "is the child process of missing_program_skips_but_fails_in_ci"]
    fn child() {
        assert!(!require_programs(&["no-such-program"]));
    }

    fn run_child(ci: &str) -> Output {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["skip::tests::child", "--exact", "--ignored"]).env("CI", ci).output().unwrap()
    }

    #[test]
    fn missing_program_skips_but_fails_in_ci() {
        let local = run_child("");
        assert!(local.status.success(), "{local:?}");
        assert!(local.stderr.ends_with(b": needs no-such-program\n"), "{local:?}");
        let ci = run_child("true");
        assert!(!ci.status.success(), "{ci:?}");
        assert!(String::from_utf8_lossy(&ci.stdout).contains("allowed-skips"), "{ci:?}");
    }
}
