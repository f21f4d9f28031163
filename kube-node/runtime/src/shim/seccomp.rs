//! Compiles a container's seccomp profile into a BPF filter.
//!
//! The filter is a classic BPF program over `struct seccomp_data`. It branches on the syscall architecture,
//! binary-searches the syscall number among ranges with the same action, and checks arguments where rules
//! have conditions. It fails closed: a syscall from an architecture that the profile does not list kills the
//! process, and a syscall newer than any it lists returns `ENOSYS`, so that programs fall back to older ones.

mod arch;
mod instruction;
mod verdict;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use kube_node_host::oci::Seccomp;

use arch::{HOST_ARCHES, SyscallArch};
use instruction::{KILL_PROCESS, jump_if_equal, load, ret, skip};
use verdict::{SyscallRules, is_permissive};

pub(super) use instruction::ClassicBpfInstruction;

/// The kernel's limit on the number of instructions in a BPF filter.
const MAX_INSTRUCTIONS: usize = 4096;

/// A compiled seccomp filter with its flags.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SeccompFilter {
    pub(super) program: Vec<ClassicBpfInstruction>,
    pub(super) flags: libc::c_ulong,
}

impl SeccompFilter {
    /// Compiles a seccomp profile. Error messages are meant for the profile's author.
    pub(super) fn compile(profile: &Seccomp) -> Result<Self, String> {
        let rules = SyscallRules::by_name(profile);
        let allows_execve =
            rules.get("execve").map_or(is_permissive(profile.default_action), |r| r.can_permit(profile));
        // Reject a seccomp profile that forbids `execve`: once the filter is installed, the container could
        // neither start nor report why.
        if !allows_execve {
            return Err(
                "the seccomp profile does not allow execve, which starts the container's program".to_owned()
            );
        }
        let program = build_program(profile, &rules)?;
        let length = program.len();
        if length > MAX_INSTRUCTIONS {
            return Err(format!(
                "the seccomp profile makes {length} instructions, {MAX_INSTRUCTIONS} at most"
            ));
        }
        Ok(Self { program, flags: flags(profile)? })
    }
}

/// Returns the names of all architectures whose syscalls the host accepts.
pub(super) fn host_architectures() -> Vec<String> {
    HOST_ARCHES.iter().map(|arch| arch.name.to_owned()).collect()
}

fn build_program(
    profile: &Seccomp,
    rules: &BTreeMap<&str, SyscallRules<'_>>,
) -> Result<Vec<ClassicBpfInstruction>, String> {
    let native = HOST_ARCHES.first().ok_or("seccomp is not supported on this architecture")?;
    let is_enabled = |candidate: &&SyscallArch| {
        candidate.name == native.name || profile.architectures.iter().any(|name| name == candidate.name)
    };
    let mut program = vec![load(4)];
    for arch in HOST_ARCHES.iter().filter(is_enabled) {
        let part = arch.compile_section(profile, rules)?;
        program.extend([jump_if_equal(arch.audit_arch, 1, 0), skip(part.len())?]);
        program.extend(part);
    }
    program.push(ret(KILL_PROCESS));
    Ok(program)
}

/// Converts a profile's flags to the kernel's `SECCOMP_FILTER_FLAG_*` bits.
fn flags(profile: &Seccomp) -> Result<libc::c_ulong, String> {
    let flag = |name: &String| match name.as_str() {
        // `TSYNC` is unnecessary, because the process is single-threaded when the filter is installed.
        "SECCOMP_FILTER_FLAG_TSYNC" => Ok(0),
        "SECCOMP_FILTER_FLAG_LOG" => Ok(libc::SECCOMP_FILTER_FLAG_LOG),
        "SECCOMP_FILTER_FLAG_SPEC_ALLOW" => Ok(libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW),
        other => Err(format!("unknown seccomp flag {other:?}")),
    };
    profile.flags.iter().try_fold(0, |all, name| Ok(all | flag(name)?))
}

/// Returns the action for syscalls that are newer than any the profile lists.
fn newer_syscall_action(profile: &Seccomp) -> u32 {
    if is_permissive(profile.default_action) { verdict::default_action(profile) } else { verdict::RET_ENOSYS }
}
