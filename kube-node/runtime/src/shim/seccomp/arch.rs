//! Syscall architectures: the native ABI and the legacy ABIs that the kernel also accepts, each with its own
//! syscall numbers.

use std::collections::BTreeMap;

use kube_node_host::oci::Seccomp;

use super::CompileError;
use super::instruction::{
    ClassicBpfInstruction, GREATER_OR_EQUAL, SYSCALL_NUMBER_OFFSET, compare, load, ret, skip,
};
use super::verdict::{self, RET_ENOSYS, SyscallRules};

/// A syscall architecture (ABI), such as `SCMP_ARCH_X86_64`.
#[derive(Debug)]
pub(super) struct SyscallArch {
    pub(super) name: &'static str,
    /// The architecture's `AUDIT_ARCH_…` value.
    pub(super) audit_arch: u32,
    number: fn(&str) -> Option<i32>,
}

macro_rules! numbers {
    ($processor:ident) => {
        |name| name.parse().ok().map(|call: syscalls::$processor::Sysno| call.id())
    };
}

const X86_64: SyscallArch =
    SyscallArch { name: "SCMP_ARCH_X86_64", audit_arch: 0xC000_003E, number: numbers!(x86_64) };
const X86: SyscallArch =
    SyscallArch { name: "SCMP_ARCH_X86", audit_arch: 0x4000_0003, number: numbers!(x86) };
const AARCH64: SyscallArch =
    SyscallArch { name: "SCMP_ARCH_AARCH64", audit_arch: 0xC000_00B7, number: numbers!(aarch64) };
const ARM: SyscallArch =
    SyscallArch { name: "SCMP_ARCH_ARM", audit_arch: 0x4000_0028, number: numbers!(arm) };

/// The syscall architectures that the host kernel accepts, native first.
pub(super) const HOST_ARCHES: &[SyscallArch] = if cfg!(target_arch = "x86_64") {
    &[X86_64, X86]
} else if cfg!(target_arch = "aarch64") {
    &[AARCH64, ARM]
} else {
    &[]
};

/// A syscall that the `syscalls` crate does not know by its seccomp profile name.
struct ExtraSyscall {
    arch: &'static str,
    name: &'static str,
    number: u32,
}

const EXTRA_SYSCALLS: [ExtraSyscall; 4] = [
    ExtraSyscall { arch: AARCH64.name, name: "newfstatat", number: 79 },
    ExtraSyscall { arch: ARM.name, name: "breakpoint", number: ARM_PRIVATE_BASE + 1 },
    ExtraSyscall { arch: ARM.name, name: "cacheflush", number: ARM_PRIVATE_BASE + 2 },
    ExtraSyscall { arch: ARM.name, name: "set_tls", number: ARM_PRIVATE_BASE + 5 },
];

/// The base number of 32-bit ARM's private syscalls, far above the common syscalls, whose range keeps growing.
const ARM_PRIVATE_BASE: u32 = 0xf_0000;

/// On x86-64, numbers from here up belong to the x32 ABI, which few kernels enable and these filters do not
/// support.
const X32_SYSCALL_BIT: u32 = 0x4000_0000;

/// A range of syscall numbers, from `first` up to the next range, with the instructions that handle it.
#[derive(Debug)]
struct SyscallRange {
    first: u32,
    instructions: Vec<ClassicBpfInstruction>,
}

impl SyscallRange {
    /// Creates a range whose syscalls all get `action`, whatever their arguments.
    fn with_action(first: u32, action: u32) -> Self {
        Self { first, instructions: vec![ret(action)] }
    }
}

impl SyscallArch {
    /// Compiles the section of the filter that handles this architecture's syscalls.
    pub(super) fn compile_section(
        &self,
        profile: &Seccomp,
        rules: &BTreeMap<&str, SyscallRules<'_>>,
    ) -> Result<Vec<ClassicBpfInstruction>, CompileError> {
        let ranges = self.ranges(profile, rules)?;
        let mut section = vec![load(SYSCALL_NUMBER_OFFSET)];
        section.extend(emit_binary_search(&ranges)?);
        Ok(section)
    }

    fn syscall_number(&self, name: &str) -> Option<u32> {
        if let Some(extra) = EXTRA_SYSCALLS.iter().find(|extra| extra.arch == self.name && extra.name == name)
        {
            return Some(extra.number);
        }
        let number = (self.number)(name)?;
        u32::try_from(number).ok()
    }

    /// Divides all syscall numbers into ranges with the same handling, in ascending order.
    fn ranges(
        &self,
        profile: &Seccomp,
        rules: &BTreeMap<&str, SyscallRules<'_>>,
    ) -> Result<Vec<SyscallRange>, CompileError> {
        // A syscall that this architecture lacks is skipped.
        let rules_by_number: BTreeMap<u32, &SyscallRules<'_>> =
            rules.iter().filter_map(|(name, rules)| Some((self.syscall_number(name)?, rules))).collect();
        let default_action = verdict::default_action(profile);
        let newer_action = super::newer_syscall_action(profile);

        let mut ranges = Vec::new();
        let mut next = 0;
        for (number, rules) in rules_by_number {
            if number > next {
                // Newer syscalls get numbers in the gap below ARM's private ones.
                let is_newer = next < ARM_PRIVATE_BASE && number > ARM_PRIVATE_BASE;
                let action = if is_newer { newer_action } else { default_action };
                ranges.push(SyscallRange::with_action(next, action));
            }
            ranges.push(SyscallRange { first: number, instructions: rules.instructions(profile)? });
            next = number + 1;
        }

        ranges.push(SyscallRange::with_action(next, newer_action));
        if self.name == X86_64.name {
            ranges.push(SyscallRange::with_action(X32_SYSCALL_BIT, RET_ENOSYS));
        }
        ranges.dedup_by(|range, previous| range.instructions == previous.instructions);
        Ok(ranges)
    }
}

/// Emits a binary search for the range that contains the loaded syscall number.
fn emit_binary_search(ranges: &[SyscallRange]) -> Result<Vec<ClassicBpfInstruction>, CompileError> {
    let (lower, upper) = ranges.split_at(ranges.len() / 2);
    let Some(pivot) = upper.first() else { return Ok(Vec::new()) };
    if lower.is_empty() {
        return Ok(pivot.instructions.clone());
    }

    let lower = emit_binary_search(lower)?;
    let upper = emit_binary_search(upper)?;
    // A conditional BPF jump can skip at most 255 instructions.
    let mut search = match u8::try_from(lower.len()) {
        Ok(length) => vec![compare(GREATER_OR_EQUAL, pivot.first, length, 0)],
        Err(_) => vec![compare(GREATER_OR_EQUAL, pivot.first, 0, 1), skip(lower.len())?],
    };
    search.extend(lower);
    search.extend(upper);
    Ok(search)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn syscall_names_resolve_per_architecture() {
        for (arch, name, expected) in [
            (X86_64, "newfstatat", Some(262)),
            (X86, "socketcall", Some(102)),
            (AARCH64, "newfstatat", Some(79)),
            (AARCH64, "open", None),
            (ARM, "open", Some(5)),
            (ARM, "set_tls", Some(0xf_0005)),
        ] {
            assert_eq!(arch.syscall_number(name), expected, "{name} by {}", arch.name);
        }
    }

    #[test]
    fn arm_private_syscalls_do_not_disable_enosys_for_newer_syscalls() {
        let rule = json!({"names": ["read", "set_tls"], "action": "SCMP_ACT_ALLOW"});
        let profile = json!({"defaultAction": "SCMP_ACT_ERRNO", "syscalls": [rule]});
        let profile: Seccomp = serde_json::from_value(profile).unwrap();
        let ranges = ARM.ranges(&profile, &SyscallRules::by_name(&profile)).unwrap();
        assert_eq!(ranges.iter().map(|range| range.first).collect::<Vec<_>>(), [0, 3, 4, 0xf_0005, 0xf_0006]);
        assert_eq!(ranges[2].instructions, [ret(RET_ENOSYS)]);
    }
}
