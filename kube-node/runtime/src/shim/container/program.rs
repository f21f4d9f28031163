//! The last steps: the working directory, the search for the program, its execution.

use std::convert::Infallible;
use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use kube_node_host::oci::{AppArmor, Process};
use rustix::io::Errno;
use rustix::process::{chdir, getcwd};
use rustix::thread::CapabilitySet;

use super::channel::{Channel, Message};
use super::{During, Result, credentials, reason};
use crate::shim::seccomp::Filter;
use crate::shim::sys;

/// A program to execute, and who and what is around it.
#[derive(Debug)]
pub(super) struct Program {
    pub(super) process: Process,
    pub(super) filter: Option<Filter>,
    pub(super) apparmor: AppArmor,
}

impl Program {
    /// Whether only a privileged process may install the filter: one could otherwise mislead a program that brings privileges.
    fn needs_privilege(&self) -> bool {
        self.filter.is_some() && !self.process.no_new_privileges
    }

    /// Goes to the working directory and becomes the process's user. Keeps what installing the filter takes.
    pub(super) fn settle(&self) -> Result<()> {
        let cwd = self.process.cwd.as_path();
        let what = || format!("chdir to cwd ({cwd:?}) set in config.json failed");
        // First as root, who may enter what the user may not; on network file systems it can be the other way round.
        let entered = match chdir(cwd) {
            Err(Errno::ACCESS | Errno::PERM) => false,
            other => other.map(|()| true).during(what)?,
        };
        let kept = if self.needs_privilege() { CapabilitySet::SYS_ADMIN } else { CapabilitySet::empty() };
        credentials::apply(&self.process, kept)?;
        if !entered {
            chdir(cwd).during(what)?;
        }
        // A folder outside the root (through a descriptor that should not have been open) has no path from it.
        match getcwd(Vec::new()) {
            Ok(path) if path.as_bytes().starts_with(b"/") => Ok(()),
            _ => Err(format!("cwd {cwd:?} is outside of the container's root")),
        }
    }

    /// For a process whose child will execute the program among others that might look into it: installs the filter if that takes a privilege, and
    /// gives that up. Returns the filter that is still to be installed.
    pub(super) fn confine(&self) -> Result<Option<&Filter>> {
        match &self.filter {
            Some(filter) if self.needs_privilege() => {
                install(filter)?;
                credentials::relinquish(&self.process).map(|()| None)
            }
            filter => Ok(filter.as_ref()),
        }
    }

    /// Installs the filter at once, so that it holds for hooks too.
    pub(super) fn confine_now(&self) -> Result<()> {
        self.confine()?.map_or(Ok(()), install)
    }
}

fn install(filter: &Filter) -> Result<()> {
    sys::install_filter(filter).during(|| "install the seccomp filter".into())
}

/// Executes the program; the text that comes back is what users know from other runtimes.
pub(super) fn execute(channel: &Channel, process: &Process, filter: Option<&Filter>) -> Result<Infallible> {
    let failed = |text: String| format!("unable to start container process: {text}");
    let name = process.args.first().ok_or_else(|| failed("args must not be empty".to_owned()))?;
    let search = process.env.iter().rev().find_map(|entry| entry.strip_prefix("PATH=")).unwrap_or_default();
    let program = find(name, search).map_err(failed)?;
    let text = |text: &[u8]| {
        CString::new(text).during(|| "argument or environment variable contains a NUL byte".into())
    };
    let args = process.args.iter().map(|arg| text(arg.as_bytes())).collect::<Result<Vec<_>>>()?;
    let env = process.env.iter().map(|entry| text(entry.as_bytes())).collect::<Result<Vec<_>>>()?;
    let path = text(program.as_os_str().as_bytes())?;
    channel.send(&Message::Ready).during(|| "report readiness".into())?;
    // The last thing before the program, so that a profile needs to allow nothing that is only done for it.
    if let Some(filter) = filter {
        install(filter)?;
    }
    let error = sys::execute(&path, &args, &env);
    Err(failed(format!("exec {}: {}", program.display(), reason(&error))))
}

/// The file of a program given by path or, without a slash in it, by name.
fn find(name: &str, search: &str) -> Result<PathBuf> {
    if name.contains('/') {
        return match check(Path::new(name)) {
            Ok(()) => Ok(name.into()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(format!("exec: {name:?}: stat {name}: {}", reason(&error)))
            }
            Err(error) => Err(format!("exec: {name:?}: {}", reason(&error))),
        };
    }
    // An empty folder in the list would mean the working directory, which is whatever the image says.
    let mut candidates =
        search.split(':').filter(|folder| !folder.is_empty()).map(|folder| Path::new(folder).join(name));
    let found = candidates.find(|path| !name.is_empty() && check(path).is_ok());
    found.ok_or_else(|| format!("exec: {name:?}: executable file not found in $PATH"))
}

fn check(path: &Path) -> io::Result<()> {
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
    fn a_program_is_found_by_name_or_path_or_said_to_be_missing() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name).display().to_string();
        std::fs::create_dir(path("folder")).unwrap();
        std::fs::write(path("plain"), "").unwrap();
        std::fs::write(path("program"), "").unwrap();
        std::fs::set_permissions(path("program"), std::fs::Permissions::from_mode(0o711)).unwrap();
        let search = format!("/no/such::{}", folder.path().display());
        assert_eq!(find("program", &search), Ok(path("program").into()));
        assert_eq!(find(&path("program"), ""), Ok(path("program").into()));
        for name in ["missing", "plain", "folder", ""] {
            let expected = format!("exec: {name:?}: executable file not found in $PATH");
            assert_eq!(find(name, &search), Err(expected));
        }
        let named = |name: &str| find(&path(name), "").unwrap_err();
        let missing = path("missing");
        assert_eq!(named("missing"), format!("exec: {missing:?}: stat {missing}: no such file or directory"));
        assert_eq!(named("plain"), format!("exec: {:?}: permission denied", path("plain")));
        assert_eq!(named("folder"), format!("exec: {:?}: is a directory", path("folder")));
    }
}
