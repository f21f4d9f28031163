//! The final steps of starting a container process: the working directory, `PATH` lookup and `exec`.

use std::convert::Infallible;
use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use kube_node_host::oci::Process;
use rustix::io::Errno;
use rustix::process::{chdir, getcwd};
use rustix::thread::CapabilitySet;

use super::channel::{StartupChannel, StartupMessage};
use super::error::ExecError;
use super::{ErrorContext, Result, SetupError, credentials};
use crate::shim::seccomp::SeccompFilter;
use crate::shim::sys;

/// A process to execute, with its seccomp filter.
#[derive(Debug)]
pub(super) struct ContainerProcess {
    pub(super) process: Process,
    pub(super) filter: Option<SeccompFilter>,
}

impl ContainerProcess {
    /// Returns whether installing the seccomp filter needs `CAP_SYS_ADMIN`. Without `no_new_privs` it does,
    /// because a filter could subvert a setuid binary.
    fn needs_privilege(&self) -> bool {
        self.filter.is_some() && !self.process.no_new_privileges
    }

    /// Changes to the working directory and switches to the process's user, keeping any capability needed to
    /// install the seccomp filter.
    pub(super) fn enter_cwd_and_switch_user(&self) -> Result<()> {
        let cwd = self.process.cwd.as_path();
        let context = || format!("chdir to cwd ({cwd:?}) set in config.json failed");
        // Try to enter the working directory as root first, since root can enter directories that the
        // container's user cannot. On network filesystems the reverse can be true.
        let entered = match chdir(cwd) {
            Err(Errno::ACCESS | Errno::PERM) => false,
            other => other.map(|()| true).during(context)?,
        };
        let kept = if self.needs_privilege() { CapabilitySet::SYS_ADMIN } else { CapabilitySet::empty() };
        credentials::apply(&self.process, kept)?;
        if !entered {
            chdir(cwd).during(context)?;
        }
        // A working directory outside the root, reached through a leaked file descriptor, has no absolute path.
        match getcwd(Vec::new()) {
            Ok(path) if path.as_bytes().starts_with(b"/") => Ok(()),
            _ => Err(SetupError::CwdOutsideRoot { cwd: cwd.to_owned() }),
        }
    }

    /// Installs the seccomp filter if that needs privileges, and then drops them, before forking a child that
    /// other container processes could inspect. Returns the filter if it is still to be installed.
    pub(super) fn install_filter_if_privileged(&self) -> Result<Option<&SeccompFilter>> {
        match &self.filter {
            Some(filter) if self.needs_privilege() => {
                install(filter)?;
                credentials::drop_kept_capabilities(&self.process).map(|()| None)
            }
            filter => Ok(filter.as_ref()),
        }
    }

    /// Installs the seccomp filter immediately, so that it also applies to hooks.
    pub(super) fn install_filter_now(&self) -> Result<()> {
        if let Some(filter) = self.install_filter_if_privileged()? {
            install(filter)?;
        }
        Ok(())
    }
}

fn install(filter: &SeccompFilter) -> Result<()> {
    sys::install_filter(filter).during(|| "install the seccomp filter".into())
}

/// Executes the process. Returns only on failure, with the same error messages as other runtimes.
pub(super) fn execute(
    channel: &StartupChannel,
    process: &Process,
    filter: Option<&SeccompFilter>,
) -> Result<Infallible> {
    let Some(name) = process.args.first() else { return Err(SetupError::Exec(ExecError::NoArgs)) };
    let search_path =
        process.env.iter().rev().find_map(|entry| entry.strip_prefix("PATH=")).unwrap_or_default();
    let program = find_executable(name, search_path).map_err(SetupError::Exec)?;

    let args = to_c_strings(&process.args)?;
    let env = to_c_strings(&process.env)?;
    let path = to_c_string(program.as_os_str().as_bytes())?;
    channel.send(&StartupMessage::Ready).during(|| "report readiness".into())?;

    // Install the filter right before `exec`, so that a seccomp profile need not allow the runtime's setup
    // syscalls.
    if let Some(filter) = filter {
        install(filter)?;
    }
    let cause = sys::execute(&path, &args, &env);
    Err(SetupError::Exec(ExecError::Execve { program, cause }))
}

fn to_c_strings(texts: &[String]) -> Result<Vec<CString>> {
    texts.iter().map(|text| to_c_string(text.as_bytes())).collect()
}

fn to_c_string(bytes: &[u8]) -> Result<CString> {
    CString::new(bytes).during(|| "argument or environment variable contains a NUL byte".into())
}

/// Resolves an executable by path, or through `PATH` if its name has no slash.
fn find_executable(name: &str, search_path: &str) -> std::result::Result<PathBuf, ExecError> {
    if name.contains('/') {
        return match check_executable(Path::new(name)) {
            Ok(()) => Ok(name.into()),
            Err(cause) if cause.kind() == io::ErrorKind::NotFound => {
                Err(ExecError::NotFound { name: name.to_owned(), cause })
            }
            Err(cause) => Err(ExecError::NotExecutable { name: name.to_owned(), cause }),
        };
    }

    // Skip empty `PATH` entries, which would mean the image-controlled working directory.
    let mut candidates =
        search_path.split(':').filter(|dir| !dir.is_empty()).map(|dir| Path::new(dir).join(name));
    let found = candidates.find(|path| !name.is_empty() && check_executable(path).is_ok());
    found.ok_or_else(|| ExecError::NotInPath { name: name.to_owned() })
}

fn check_executable(path: &Path) -> io::Result<()> {
    let meta = std::fs::metadata(path)?;
    if meta.is_dir() {
        return Err(Errno::ISDIR.into());
    }
    if meta.permissions().mode() & 0o111 == 0 {
        return Err(Errno::ACCESS.into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn executable_lookup_searches_path_and_reports_errors() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name).display().to_string();
        std::fs::create_dir(path("folder")).unwrap();
        std::fs::write(path("plain"), "").unwrap();
        std::fs::write(path("program"), "").unwrap();
        std::fs::set_permissions(path("program"), std::fs::Permissions::from_mode(0o711)).unwrap();
        let search_path = format!("/no/such::{}", dir.path().display());
        assert_eq!(find_executable("program", &search_path).unwrap(), dir.path().join("program"));
        assert_eq!(find_executable(&path("program"), "").unwrap(), dir.path().join("program"));
        for name in ["missing", "plain", "folder", ""] {
            let expected = format!("exec: {name:?}: executable file not found in $PATH");
            assert_eq!(find_executable(name, &search_path).unwrap_err().to_string(), expected);
        }
        let named = |name: &str| find_executable(&path(name), "").unwrap_err().to_string();
        let missing = path("missing");
        assert_eq!(named("missing"), format!("exec: {missing:?}: stat {missing}: no such file or directory"));
        assert_eq!(named("plain"), format!("exec: {:?}: permission denied", path("plain")));
        assert_eq!(named("folder"), format!("exec: {:?}: is a directory", path("folder")));
    }
}
