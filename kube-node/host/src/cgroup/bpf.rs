//! The two `bpf` system calls that the cgroup v2 device filter needs.

#![expect(unsafe_code, reason = "rustix has no wrapper of `bpf`")]

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};

use super::device_program::BpfInstruction;

// These constants are from `linux/bpf.h`.
const BPF_PROG_LOAD: libc::c_int = 5;
const BPF_PROG_ATTACH: libc::c_int = 8;
const BPF_PROG_TYPE_CGROUP_DEVICE: u32 = 15;
const BPF_CGROUP_DEVICE: u32 = 6;
const BPF_F_ALLOW_MULTI: u32 = 2;

/// The fields of `union bpf_attr` for `BPF_PROG_LOAD`.
#[repr(C)]
struct BpfProgLoadAttr {
    prog_type: u32,
    insn_cnt: u32,
    insns: u64,
    license: u64,
    log: [u32; 4],
    kern_version: u32,
    prog_flags: u32,
}

/// The fields of `union bpf_attr` for `BPF_PROG_ATTACH`.
#[repr(C)]
struct BpfProgAttachAttr {
    target_fd: RawFd,
    attach_bpf_fd: RawFd,
    attach_type: u32,
    attach_flags: u32,
}

/// Loads a device filter program into the kernel.
pub(super) fn load_device_program(program: &[BpfInstruction]) -> io::Result<OwnedFd> {
    let load = BpfProgLoadAttr {
        prog_type: BPF_PROG_TYPE_CGROUP_DEVICE,
        insn_cnt: u32::try_from(program.len()).map_err(|_| io::ErrorKind::InvalidInput)?,
        insns: program.as_ptr() as u64,
        license: c"Apache-2.0".as_ptr() as u64,
        log: [0; 4],
        kern_version: 0,
        prog_flags: 0,
    };

    // SAFETY: the struct has the layout that `BPF_PROG_LOAD` expects, and its pointers are valid for the
    // stated lengths for the duration of the call.
    let descriptor =
        unsafe { libc::syscall(libc::SYS_bpf, BPF_PROG_LOAD, &raw const load, size_of::<BpfProgLoadAttr>()) };
    match i32::try_from(descriptor) {
        // SAFETY: the kernel just returned this file descriptor, so it has no other owner.
        Ok(descriptor) if descriptor >= 0 => Ok(unsafe { OwnedFd::from_raw_fd(descriptor) }),
        _ => Err(io::Error::last_os_error()),
    }
}

/// Attaches a device filter program to a cgroup, in addition to the programs already attached.
pub(super) fn attach_device_program(group: BorrowedFd<'_>, program: BorrowedFd<'_>) -> io::Result<()> {
    let attach = BpfProgAttachAttr {
        target_fd: group.as_raw_fd(),
        attach_bpf_fd: program.as_raw_fd(),
        attach_type: BPF_CGROUP_DEVICE,
        attach_flags: BPF_F_ALLOW_MULTI,
    };

    // SAFETY: the struct has the layout that `BPF_PROG_ATTACH` expects and outlives the call.
    let result = unsafe {
        libc::syscall(libc::SYS_bpf, BPF_PROG_ATTACH, &raw const attach, size_of::<BpfProgAttachAttr>())
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
