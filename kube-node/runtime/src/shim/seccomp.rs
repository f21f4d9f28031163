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

use arch::HOST_ARCHES;
use instruction::{ARCH_OFFSET, KILL_PROCESS, jump_if_equal, load, ret, skip};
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

/// The reason why a seccomp profile cannot be compiled. The messages are meant for the profile's author.
#[derive(Debug, thiserror::Error)]
pub(super) enum CompileError {
    #[error("seccomp is not supported on this architecture")]
    UnsupportedArchitecture,
    #[error("the seccomp profile does not allow execve, which starts the container's program")]
    ExecveDenied,
    #[error("unknown seccomp flag {name:?}")]
    UnknownFlag { name: String },
    #[error("a system call has no argument {index}")]
    NoSuchArgument { index: u32 },
    #[error("too many conditions about a system call")]
    TooManyConditions,
    #[error("the seccomp profile is too large")]
    JumpTooFar,
    #[error("the seccomp profile makes {count} instructions, {max} at most", max = MAX_INSTRUCTIONS)]
    TooManyInstructions { count: usize },
}

impl SeccompFilter {
    /// Compiles a seccomp profile for this host's architectures.
    pub(super) fn compile(profile: &Seccomp) -> Result<Self, CompileError> {
        let rules = SyscallRules::by_name(profile);

        // Reject a seccomp profile that forbids `execve`: once the filter is installed, the container could
        // neither start nor report why.
        let allows_execve = match rules.get("execve") {
            Some(execve_rules) => execve_rules.can_permit(profile),
            None => is_permissive(profile.default_action),
        };
        if !allows_execve {
            return Err(CompileError::ExecveDenied);
        }

        let program = build_program(profile, &rules)?;
        if program.len() > MAX_INSTRUCTIONS {
            return Err(CompileError::TooManyInstructions { count: program.len() });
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
) -> Result<Vec<ClassicBpfInstruction>, CompileError> {
    let native = HOST_ARCHES.first().ok_or(CompileError::UnsupportedArchitecture)?;

    let mut program = vec![load(ARCH_OFFSET)];
    for arch in HOST_ARCHES {
        let is_enabled =
            arch.name == native.name || profile.architectures.iter().any(|name| name == arch.name);
        if !is_enabled {
            continue;
        }

        // A section can be longer than a conditional jump reaches, so an unconditional one skips it.
        let section = arch.compile_section(profile, rules)?;
        program.extend([jump_if_equal(arch.audit_arch, 1, 0), skip(section.len())?]);
        program.extend(section);
    }
    program.push(ret(KILL_PROCESS));
    Ok(program)
}

/// Converts a profile's flags to the kernel's `SECCOMP_FILTER_FLAG_*` bits.
fn flags(profile: &Seccomp) -> Result<libc::c_ulong, CompileError> {
    let mut bits = 0;
    for name in &profile.flags {
        match name.as_str() {
            // `TSYNC` is unnecessary, because the process is single-threaded when the filter is installed.
            "SECCOMP_FILTER_FLAG_TSYNC" => {}
            "SECCOMP_FILTER_FLAG_LOG" => bits |= libc::SECCOMP_FILTER_FLAG_LOG,
            "SECCOMP_FILTER_FLAG_SPEC_ALLOW" => bits |= libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW,
            _ => return Err(CompileError::UnknownFlag { name: name.clone() }),
        }
    }
    Ok(bits)
}

/// Returns the action for syscalls that are newer than any the profile lists.
fn newer_syscall_action(profile: &Seccomp) -> u32 {
    if is_permissive(profile.default_action) { verdict::default_action(profile) } else { verdict::RET_ENOSYS }
}
