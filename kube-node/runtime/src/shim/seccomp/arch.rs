//! Syscall architectures: the native ABI and the legacy ABIs that the kernel also accepts, each with its own
//! syscall numbers.

use std::collections::BTreeMap;

use kube_node_host::oci::Seccomp;

use super::instruction::{ClassicBpfInstruction, GREATER_OR_EQUAL, compare, load, ret, skip};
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

/// The syscalls that the `syscalls` crate does not know by their seccomp profile names.
const EXTRA_SYSCALLS: [(&str, &str, u32); 4] = [
    (AARCH64.name, "newfstatat", 79),
    (ARM.name, "breakpoint", ARM_PRIVATE_BASE + 1),
    (ARM.name, "cacheflush", ARM_PRIVATE_BASE + 2),
    (ARM.name, "set_tls", ARM_PRIVATE_BASE + 5),
];

/// The base number of 32-bit ARM's private syscalls, far above the common syscalls, whose range keeps growing.
const ARM_PRIVATE_BASE: u32 = 0xf_0000;

/// On x86-64, numbers from here up belong to the x32 ABI, which few kernels enable and these filters do not
/// support.
const X32_SYSCALL_BIT: u32 = 0x4000_0000;

/// A range of syscall numbers, from this number up to the next range, with the instructions that handle it.
type SyscallRange = (u32, Vec<ClassicBpfInstruction>);

impl SyscallArch {
    /// Compiles the section of the filter that handles this architecture's syscalls.
    pub(super) fn compile_section(
        &self,
        profile: &Seccomp,
        rules: &BTreeMap<&str, SyscallRules<'_>>,
    ) -> Result<Vec<ClassicBpfInstruction>, String> {
        let mut part = vec![load(0)];
        part.extend(emit_binary_search(&self.ranges(profile, rules)?)?);
        Ok(part)
    }

    fn syscall_number(&self, name: &str) -> Option<u32> {
        let other = EXTRA_SYSCALLS.iter().find(|(arch, syscall, _)| (*arch, *syscall) == (self.name, name));
        other.map(|(.., number)| *number).or_else(|| u32::try_from((self.number)(name)?).ok())
    }

    fn ranges(
        &self,
        profile: &Seccomp,
        rules: &BTreeMap<&str, SyscallRules<'_>>,
    ) -> Result<Vec<SyscallRange>, String> {
        let numbered = rules.iter().filter_map(|(name, rules)| Some((self.syscall_number(name)?, rules)));
        let calls: BTreeMap<u32, &SyscallRules<'_>> = numbered.collect();
        let default = verdict::default_action(profile);
        let unknown = super::newer_syscall_action(profile);
        let mut ranges: Vec<SyscallRange> = Vec::new();
        let mut next = 0;
        for (number, rules) in &calls {
            if *number > next {
                let is_newer = next < ARM_PRIVATE_BASE && *number > ARM_PRIVATE_BASE;
                ranges.push((next, vec![ret(if is_newer { unknown } else { default })]));
            }
            ranges.push((*number, rules.instructions(profile)?));
            next = number + 1;
        }
        ranges.push((next, vec![ret(unknown)]));
        if self.name == "SCMP_ARCH_X86_64" {
            ranges.push((X32_SYSCALL_BIT, vec![ret(RET_ENOSYS)]));
        }
        ranges.dedup_by(|range, before| range.1 == before.1);
        Ok(ranges)
    }
}

/// Emits a binary search for the range that contains the loaded syscall number.
fn emit_binary_search(ranges: &[SyscallRange]) -> Result<Vec<ClassicBpfInstruction>, String> {
    let (left, right) = ranges.split_at(ranges.len() / 2);
    let Some((first, _)) = right.first().filter(|_| !left.is_empty()) else {
        return Ok(right.first().map(|(_, then)| then.clone()).unwrap_or_default());
    };
    let left = emit_binary_search(left)?;
    let right = emit_binary_search(right)?;
    // A conditional BPF jump can skip at most 255 instructions.
    let mut found = match u8::try_from(left.len()) {
        Ok(length) => vec![compare(GREATER_OR_EQUAL, *first, length, 0)],
        Err(_) => vec![compare(GREATER_OR_EQUAL, *first, 0, 1), skip(left.len())?],
    };
    found.extend(left);
    found.extend(right);
    Ok(found)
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
        assert_eq!(ranges.iter().map(|(first, _)| *first).collect::<Vec<_>>(), [0, 3, 4, 0xf_0005, 0xf_0006]);
        assert_eq!(ranges[2].1, [ret(RET_ENOSYS)]);
    }
}
