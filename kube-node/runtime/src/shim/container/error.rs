//! The errors of starting a container process.
//!
//! They cross process boundaries as text on their way to the user, so each message includes its cause instead of
//! exposing it as a `source`.

use std::io;
use std::path::PathBuf;
use std::process::ExitStatus;

use crate::shim::seccomp::CompileError;

pub(super) type Result<T> = std::result::Result<T, SetupError>;

/// A failure to start a container's init process or an exec process.
#[derive(Debug, thiserror::Error)]
pub(in crate::shim) enum SetupError {
    #[error("{operation}: {}", error_message(.cause))]
    Io { operation: String, cause: io::Error },

    /// The process at the other end of the startup channel sent this error message.
    #[error("{message}")]
    Reported { message: String },
    #[error("a setup process ended without a result")]
    NoOutcome,
    #[error("the process was killed before it could execute its program")]
    KilledBeforeExec,
    #[error("the process has no PID")]
    NoPid,
    #[error("container init was OOM-killed (memory limit too low?): {cause}")]
    OomKilled { cause: Box<SetupError> },

    #[error("error running hook {}: {cause}", .path.display())]
    Hook { path: PathBuf, cause: Box<SetupError> },
    #[error("{status}: {output}")]
    HookExited { status: ExitStatus, output: String },
    #[error("timed out after {seconds} s")]
    HookTimedOut { seconds: u64 },

    #[error("mount point {}: is a symbolic link, and must be an ordinary directory", .path.display())]
    MountPointIsSymlink { path: PathBuf },
    #[error("mount point {}: is the root", .path.display())]
    MountPointIsRoot { path: PathBuf },
    #[error("mount point {}: is inside /proc", .path.display())]
    MountPointInProc { path: PathBuf },

    #[error("unknown capability {name}")]
    UnknownCapability { name: String },
    #[error("the user is not in the pod's user namespace")]
    UserNotMapped,
    #[error(
        "create the session keyring: the user has reached the sysctl kernel.keys.maxkeys or kernel.keys.maxbytes"
    )]
    KeyringQuota,
    #[error(transparent)]
    Seccomp(#[from] CompileError),

    #[error("the process has no terminal")]
    NoTerminal,
    #[error("cwd {cwd:?} is outside of the container's root")]
    CwdOutsideRoot { cwd: PathBuf },
    #[error("unable to start container process: {0}")]
    Exec(ExecError),
}

/// A failure to find or execute a process's program. The messages are those of other runtimes.
#[derive(Debug, thiserror::Error)]
pub(in crate::shim) enum ExecError {
    #[error("args must not be empty")]
    NoArgs,
    #[error("exec: {name:?}: executable file not found in $PATH")]
    NotInPath { name: String },
    #[error("exec: {name:?}: stat {name}: {}", error_message(.cause))]
    NotFound { name: String, cause: io::Error },
    #[error("exec: {name:?}: {}", error_message(.cause))]
    NotExecutable { name: String, cause: io::Error },
    #[error("exec {}: {}", .program.display(), error_message(.cause))]
    Execve { program: PathBuf, cause: io::Error },
}

/// Adds the failed operation to an I/O error.
pub(super) trait ErrorContext<T> {
    fn during(self, operation: impl FnOnce() -> String) -> Result<T>;
}

impl<T, E: Into<io::Error>> ErrorContext<T> for std::result::Result<T, E> {
    fn during(self, operation: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|error| SetupError::Io { operation: operation(), cause: error.into() })
    }
}

/// Formats an I/O error as other runtimes do: starting in lowercase and without the errno.
fn error_message(error: &io::Error) -> String {
    let text = error.to_string();
    let without_errno = text.split(" (os error").next().unwrap_or_default();

    let mut letters = without_errno.chars();
    match letters.next() {
        Some(first) => first.to_lowercase().chain(letters).collect(),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_context_names_operation_and_cause() {
        let result: std::result::Result<(), _> = Err(rustix::io::Errno::NOENT);
        let error = result.during(|| "open x".into()).unwrap_err();
        assert_eq!(error.to_string(), "open x: no such file or directory");
    }
}
