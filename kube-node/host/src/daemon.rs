//! Starts processes that outlive this one.

#![expect(unsafe_code, reason = "rustix has no wrapper of `close_range`")]

use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Makes the child inherit only its standard streams.
///
/// It would otherwise hold the locks and pipes that this process inherited, and a caller that reads such a pipe to
/// its end would wait forever.
pub fn close_inherited_files(command: &mut Command) -> &mut Command {
    // SAFETY: the function makes one system call, which is safe between `fork` and `exec`.
    unsafe { command.pre_exec(mark_close_on_exec) }
}

/// Marks all descriptors above stderr close-on-exec. A failure is ignored, because a seccomp filter may refuse it.
fn mark_close_on_exec() -> io::Result<()> {
    let first = libc::STDERR_FILENO + 1;
    // SAFETY: the call touches no memory, and closes nothing before `exec`.
    unsafe { libc::syscall(libc::SYS_close_range, first, libc::c_uint::MAX, libc::CLOSE_RANGE_CLOEXEC) };
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd;

    use super::*;

    #[test]
    fn daemon_does_not_inherit_its_callers_files() {
        let inheritable = rustix::io::dup(std::fs::File::open("/dev/null").unwrap()).unwrap();
        let mut command = Command::new("test");
        command.arg("-e").arg(format!("/proc/self/fd/{}", inheritable.as_raw_fd()));

        assert!(command.status().unwrap().success());
        assert!(!close_inherited_files(&mut command).status().unwrap().success());
    }
}
