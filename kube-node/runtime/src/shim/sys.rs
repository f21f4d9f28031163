//! Wrappers for syscalls that the standard library and rustix lack or expose only as `unsafe`.
//!
//! This is the shim's only module with `unsafe` code. Each function is safe to call under its documented
//! conditions.

#![expect(unsafe_code, reason = "the wrappers of this module are where it ends")]

use std::ffi::{CStr, CString, c_char};
use std::io;
use std::mem::DropGuard;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::ptr;

use kube_node_host::oci::Propagation;
use rustix::mount::MountAttrFlags;
use rustix::process::Pid;

use super::seccomp::{self, SeccompFilter};

/// The set of namespaces for [`unshare`] to create.
pub(super) use rustix::thread::UnshareFlags as Namespaces;

/// Whether a mount operation applies to submounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MountRecursion {
    /// The operation applies only to the top mount, not to its submounts.
    Single,
    /// The operation applies to the top mount and all its submounts.
    Recursive,
}

/// The changes that [`change_mount`] applies to a mount.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MountAttrChange {
    /// The flags to set. No flags are ever cleared.
    pub(super) attributes: MountAttrFlags,
    /// The new propagation type, or `None` to keep the current one.
    pub(super) propagation: Option<Propagation>,
}

impl MountAttrChange {
    pub(super) const READ_ONLY: Self =
        Self { attributes: MountAttrFlags::MOUNT_ATTR_RDONLY, propagation: None };
}

/// Forks and returns the child's PID. The child runs `child` and exits when it returns or panics.
///
/// The caller must be single-threaded, as the shim is. A lock held by another thread would stay locked in the
/// child.
pub(super) fn fork(child: impl FnOnce()) -> io::Result<Pid> {
    // SAFETY: the shim is single-threaded, so no lock in the child is held by a missing thread. The child
    // never returns from this function.
    let pid = unsafe { libc::fork() };
    if pid == 0 {
        // SAFETY: `_exit` has no preconditions, and the exit handlers, destructors and buffers that it skips
        // belong to the parent process.
        let _exit_guard = DropGuard::new((), |()| unsafe { libc::_exit(1) });
        child();
    }
    if pid <= 0 {
        return Err(io::Error::last_os_error());
    }
    Pid::from_raw(pid).ok_or_else(io::Error::last_os_error)
}

/// Installs a seccomp filter for this thread and its future children.
pub(super) fn install_filter(filter: &SeccompFilter) -> io::Result<()> {
    /// The kernel's `struct sock_fprog`.
    #[repr(C)]
    struct SockFprog {
        length: libc::c_ushort,
        first: *const seccomp::ClassicBpfInstruction,
    }
    let length = filter.program.len().try_into().map_err(|_| io::ErrorKind::InvalidInput)?;
    let program = SockFprog { length, first: filter.program.as_ptr() };
    // SAFETY: `program` has the layout that `seccomp` expects, and points to `length` instructions that
    // outlive the call.
    let result = unsafe {
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, filter.flags, &raw const program)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Joins the session keyring `name`, and creates it if this user has none of that name.
pub(super) fn join_session_keyring(name: &CStr) -> io::Result<()> {
    /// Every permission for the possessor, and for the user only what finding the keyring by its name takes.
    const PERMISSIONS: libc::c_ulong = 0x3f09_0000;

    // SAFETY: `name` is a C string that outlives the call.
    let keyring =
        unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_JOIN_SESSION_KEYRING, name.as_ptr()) };
    if keyring < 0 {
        return Err(io::Error::last_os_error());
    }

    // SAFETY: this operation touches no memory.
    let result = unsafe { libc::syscall(libc::SYS_keyctl, libc::KEYCTL_SETPERM, keyring, PERMISSIONS) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn null_terminated_pointers(texts: &[CString]) -> Vec<*const c_char> {
    texts.iter().map(|text| text.as_ptr()).chain([ptr::null()]).collect()
}

/// Resets all signals, so that none stays ignored or blocked, and calls `execve`. Returns only on failure.
pub(super) fn execute(program: &CStr, args: &[CString], env: &[CString]) -> io::Error {
    let args = null_terminated_pointers(args);
    let env = null_terminated_pointers(env);

    // SAFETY: the arguments are a valid C string and null-terminated arrays of C strings that outlive the
    // call. `SIG_DFL` installs no handler, and the calls for signals that cannot be changed fail harmlessly.
    // A signal set of zeros is the empty one.
    unsafe {
        let no_signals: libc::sigset_t = std::mem::zeroed();
        libc::sigprocmask(libc::SIG_SETMASK, &raw const no_signals, ptr::null_mut());
        for signal in 1..=libc::SIGRTMAX() {
            libc::signal(signal, libc::SIG_DFL);
        }
        libc::execve(program.as_ptr(), args.as_ptr(), env.as_ptr());
    }
    io::Error::last_os_error()
}

/// Closes all file descriptors except stdio and `keep`.
///
/// Call this only in a forked child, which must not use any other owner of a descriptor afterwards.
pub(super) fn close_all_but(keep: BorrowedFd<'_>) -> io::Result<()> {
    const FIRST_AFTER_STDIO: u32 = 3;

    let keep = keep.as_raw_fd().unsigned_abs();
    close_range(FIRST_AFTER_STDIO, keep.saturating_sub(1))?;
    close_range(keep.saturating_add(1).max(FIRST_AFTER_STDIO), u32::MAX)
}

/// Closes the descriptors from `first` to `last`, which must not be used afterwards. The range may be empty.
fn close_range(first: u32, last: u32) -> io::Result<()> {
    if first > last {
        return Ok(());
    }
    // SAFETY: `close_range` touches no memory, and the caller guarantees that these descriptors are no
    // longer used.
    let result = unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Changes an attached or detached mount, or mount tree, with `mount_setattr`. Requires Linux 5.12.
pub(super) fn change_mount(
    mount: BorrowedFd<'_>,
    depth: MountRecursion,
    change: MountAttrChange,
) -> io::Result<()> {
    let propagation = match change.propagation {
        Some(Propagation::Private) => libc::MS_PRIVATE,
        Some(Propagation::Slave) => libc::MS_SLAVE,
        Some(Propagation::Shared) => libc::MS_SHARED,
        None => 0,
    };
    let attributes = libc::mount_attr {
        attr_set: change.attributes.bits().into(),
        attr_clr: 0,
        propagation,
        userns_fd: 0,
    };
    set_mount_attributes(mount, depth, attributes)
}

/// Turns a detached mount into an idmapped mount, using the ID mapping of the user namespace `users`.
pub(super) fn idmap_mount(mount: BorrowedFd<'_>, users: BorrowedFd<'_>) -> io::Result<()> {
    let userns_fd = users.as_raw_fd().unsigned_abs().into();
    let attributes =
        libc::mount_attr { attr_set: libc::MOUNT_ATTR_IDMAP, attr_clr: 0, propagation: 0, userns_fd };
    set_mount_attributes(mount, MountRecursion::Single, attributes)
}

fn set_mount_attributes(
    mount: BorrowedFd<'_>,
    depth: MountRecursion,
    attributes: libc::mount_attr,
) -> io::Result<()> {
    let recursive = if depth == MountRecursion::Recursive { libc::AT_RECURSIVE } else { 0 };
    // SAFETY: the path is an empty C string, and `attributes` outlives the call and matches the size passed.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            mount.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH | recursive,
            &raw const attributes,
            size_of::<libc::mount_attr>(),
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Moves this process into new namespaces.
pub(super) fn unshare(namespaces: Namespaces) -> io::Result<()> {
    if namespaces.contains(Namespaces::FILES) {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    // SAFETY: `CLONE_FILES`, the only flag that could invalidate other threads' file descriptors, was
    // rejected above.
    Ok(unsafe { rustix::thread::unshare_unsafe(namespaces) }?)
}
