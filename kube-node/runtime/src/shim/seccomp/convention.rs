//! Calling conventions: a processor's own and the older ones that its kernel also takes, each with its own numbers.

use std::collections::BTreeMap;

use kube_node_host::oci::Seccomp;

use super::instruction::{Instruction, NOT_LESS, compare, load, outcome, skip};
use super::verdict::{self, NO_SUCH_CALL, Rules};

/// One way to call the kernel.
#[derive(Debug)]
pub(super) struct Convention {
    pub(super) name: &'static str,
    /// The kernel's number for it (`AUDIT_ARCH_…`).
    pub(super) audit: u32,
    number: fn(&str) -> Option<i32>,
}

macro_rules! numbers {
    ($processor:ident) => {
        |name| name.parse().ok().map(|call: syscalls::$processor::Sysno| call.id())
    };
}

const X86_64: Convention =
    Convention { name: "SCMP_ARCH_X86_64", audit: 0xC000_003E, number: numbers!(x86_64) };
const X86: Convention = Convention { name: "SCMP_ARCH_X86", audit: 0x4000_0003, number: numbers!(x86) };
const AARCH64: Convention =
    Convention { name: "SCMP_ARCH_AARCH64", audit: 0xC000_00B7, number: numbers!(aarch64) };
const ARM: Convention = Convention { name: "SCMP_ARCH_ARM", audit: 0x4000_0028, number: numbers!(arm) };

/// Those that this processor's kernel takes, its own first.
pub(super) const CONVENTIONS: &[Convention] = if cfg!(target_arch = "x86_64") {
    &[X86_64, X86]
} else if cfg!(target_arch = "aarch64") {
    &[AARCH64, ARM]
} else {
    &[]
};

/// Calls that the library does not know by the names that profiles have for them.
const OTHERS: [(&str, &str, u32); 4] = [
    (AARCH64.name, "newfstatat", 79),
    (ARM.name, "breakpoint", ARM_OWN + 1),
    (ARM.name, "cacheflush", ARM_OWN + 2),
    (ARM.name, "set_tls", ARM_OWN + 5),
];

/// From here on, 32-bit ARM has calls of its own, far behind those that all processors have and get more of.
const ARM_OWN: u32 = 0xf_0000;

/// From here on, x86-64's numbers are those of its x32 variant, which hardly any kernel has and no filter here knows.
const X32: u32 = 0x4000_0000;

/// Numbers from the first on, up to the next range's, with what is done about them.
type Range = (u32, Vec<Instruction>);

impl Convention {
    /// The part of a filter that decides about calls by this convention.
    pub(super) fn part(
        &self,
        profile: &Seccomp,
        rules: &BTreeMap<&str, Rules<'_>>,
    ) -> Result<Vec<Instruction>, String> {
        let mut part = vec![load(0)];
        part.extend(search(&self.ranges(profile, rules)?)?);
        Ok(part)
    }

    fn number_of(&self, name: &str) -> Option<u32> {
        let other = OTHERS.iter().find(|(convention, known, _)| (*convention, *known) == (self.name, name));
        other.map(|(.., number)| *number).or_else(|| u32::try_from((self.number)(name)?).ok())
    }

    fn ranges(&self, profile: &Seccomp, rules: &BTreeMap<&str, Rules<'_>>) -> Result<Vec<Range>, String> {
        let numbered = rules.iter().filter_map(|(name, rules)| Some((self.number_of(name)?, rules)));
        let calls: BTreeMap<u32, &Rules<'_>> = numbered.collect();
        let (default, unknown) = (verdict::default(profile), super::unknown(profile));
        let mut ranges: Vec<Range> = Vec::new();
        let mut next = 0;
        for (number, rules) in &calls {
            if *number > next {
                let is_younger = next < ARM_OWN && *number > ARM_OWN;
                ranges.push((next, vec![outcome(if is_younger { unknown } else { default })]));
            }
            ranges.push((*number, rules.instructions(profile)?));
            next = number + 1;
        }
        ranges.push((next, vec![outcome(unknown)]));
        if self.name == "SCMP_ARCH_X86_64" {
            ranges.push((X32, vec![outcome(NO_SUCH_CALL)]));
        }
        ranges.dedup_by(|range, before| range.1 == before.1);
        Ok(ranges)
    }
}

/// Finds the range of the loaded number by halves.
fn search(ranges: &[Range]) -> Result<Vec<Instruction>, String> {
    let (left, right) = ranges.split_at(ranges.len() / 2);
    let Some((first, _)) = right.first().filter(|_| !left.is_empty()) else {
        return Ok(right.first().map(|(_, then)| then.clone()).unwrap_or_default());
    };
    let (left, right) = (search(left)?, search(right)?);
    // A comparison skips 255 instructions at most.
    let mut found = match u8::try_from(left.len()) {
        Ok(length) => vec![compare(NOT_LESS, *first, length, 0)],
        Err(_) => vec![compare(NOT_LESS, *first, 0, 1), skip(left.len())?],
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
    fn calls_have_the_numbers_of_their_convention() {
        for (convention, name, expected) in [
            (X86_64, "newfstatat", Some(262)),
            (X86, "socketcall", Some(102)),
            (AARCH64, "newfstatat", Some(79)),
            (AARCH64, "open", None),
            (ARM, "open", Some(5)),
            (ARM, "set_tls", Some(0xf_0005)),
        ] {
            assert_eq!(convention.number_of(name), expected, "{name} by {}", convention.name);
        }
    }

    #[test]
    fn calls_of_one_processor_do_not_make_younger_ones_known() {
        let rule = json!({"names": ["read", "set_tls"], "action": "SCMP_ACT_ALLOW"});
        let profile = json!({"defaultAction": "SCMP_ACT_ERRNO", "syscalls": [rule]});
        let profile: Seccomp = serde_json::from_value(profile).unwrap();
        let ranges = ARM.ranges(&profile, &Rules::by_name(&profile)).unwrap();
        assert_eq!(ranges.iter().map(|(first, _)| *first).collect::<Vec<_>>(), [0, 3, 4, 0xf_0005, 0xf_0006]);
        assert_eq!(ranges[2].1, [outcome(NO_SUCH_CALL)]);
    }
}
