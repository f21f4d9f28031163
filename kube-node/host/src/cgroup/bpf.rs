//! The two `bpf` system calls behind the device filter of cgroup v2.

#![expect(unsafe_code, reason = "rustix has no wrapper of `bpf`")]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

use super::device_program::Instruction;

/// Gives the kernel a program that decides about devices (`BPF_PROG_TYPE_CGROUP_DEVICE`).
pub(super) fn load_device_program(program: &[Instruction]) -> io::Result<OwnedFd> {
    /// The part of `union bpf_attr` that loading needs.
    #[repr(C)]
    struct Load {
        kind: u32,
        count: u32,
        program: u64,
        licence: u64,
        log: [u32; 4],
        version: u32,
        flags: u32,
    }
    let load = Load {
        kind: 15,
        count: u32::try_from(program.len()).map_err(|_| io::ErrorKind::InvalidInput)?,
        program: program.as_ptr() as u64,
        licence: c"Apache-2.0".as_ptr() as u64,
        log: [0; 4],
        version: 0,
        flags: 0,
    };
    // SAFETY: the structure is what the command takes, and what it points to lives through the call and has the lengths it says.
    let descriptor = unsafe { libc::syscall(libc::SYS_bpf, 5, &raw const load, size_of::<Load>()) };
    match i32::try_from(descriptor) {
        // SAFETY: the kernel has just made this descriptor, and nobody else knows it.
        Ok(descriptor) if descriptor >= 0 => Ok(unsafe { OwnedFd::from_raw_fd(descriptor) }),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Lets a program decide about the devices of a cgroup, beside those that do already.
pub(super) fn attach_device_program(group: BorrowedFd<'_>, program: BorrowedFd<'_>) -> io::Result<()> {
    /// The part of `union bpf_attr` that attaching needs: group, program, `BPF_CGROUP_DEVICE`, `BPF_F_ALLOW_MULTI`.
    #[repr(C)]
    struct Attach([i32; 4]);
    let attach = Attach([group.as_raw_fd(), program.as_raw_fd(), 6, 2]);
    // SAFETY: the structure is what the command takes and lives through the call.
    let result = unsafe { libc::syscall(libc::SYS_bpf, 8, &raw const attach, size_of::<Attach>()) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
