//! Compiles a seccomp profile's rules for one syscall into BPF.

use std::collections::BTreeMap;

use kube_node_host::oci::{Seccomp, SeccompAction, SeccompArg, SeccompOperator, Syscall};

use super::instruction::{
    ClassicBpfInstruction, EQUAL, GREATER, GREATER_OR_EQUAL, KILL_PROCESS, and, compare, jump_if_equal, load,
    ret,
};

/// The action that fails a syscall with `ENOSYS`, as if the kernel lacked it.
pub(super) const RET_ENOSYS: u32 = ERRNO | libc::ENOSYS as u32;
const ERRNO: u32 = 0x0005_0000;
/// The largest errno that a seccomp filter can return.
const MAX_ERRNO: u32 = 4095;

fn action_value(action: SeccompAction, errno: Option<u32>) -> u32 {
    let errno = errno.unwrap_or(libc::EPERM.unsigned_abs()).min(MAX_ERRNO);
    match action {
        SeccompAction::KillThread => 0,
        SeccompAction::KillProcess => KILL_PROCESS,
        SeccompAction::Trap => 0x0003_0000,
        SeccompAction::Errno => ERRNO | errno,
        SeccompAction::Trace => 0x7ff0_0000 | errno,
        SeccompAction::Log => 0x7ffc_0000,
        SeccompAction::Allow => 0x7fff_0000,
    }
}

/// Returns the action for syscalls that match no rule.
pub(super) fn default_action(profile: &Seccomp) -> u32 {
    action_value(profile.default_action, profile.default_errno_ret)
}

/// Returns whether an action can let the syscall proceed.
pub(super) fn is_permissive(action: SeccompAction) -> bool {
    matches!(action, SeccompAction::Trace | SeccompAction::Log | SeccompAction::Allow)
}

/// The rules for one syscall.
#[derive(Debug, Default)]
pub(super) struct SyscallRules<'a>(Vec<&'a Syscall>);

impl<'a> SyscallRules<'a> {
    /// Groups a profile's rules by syscall name.
    pub(super) fn by_name(profile: &'a Seccomp) -> BTreeMap<&'a str, Self> {
        let mut all: BTreeMap<&str, Self> = BTreeMap::new();
        for rule in &profile.syscalls {
            rule.names.iter().for_each(|name| all.entry(name).or_default().0.push(rule));
        }
        all
    }

    fn unconditional(&self) -> Option<&Syscall> {
        self.0.iter().find(|rule| rule.args.is_empty()).copied()
    }

    fn conditional(&self) -> impl Iterator<Item = &Syscall> {
        self.0.iter().filter(|rule| !rule.args.is_empty()).copied()
    }

    /// Returns whether the syscall is permitted for at least some arguments.
    pub(super) fn can_permit(&self, profile: &Seccomp) -> bool {
        let otherwise = self.unconditional().map_or(profile.default_action, |rule| rule.action);
        is_permissive(otherwise) || self.conditional().any(|rule| is_permissive(rule.action))
    }

    /// Compiles the conditional rules first, with an unconditional rule or the default action as the fallback.
    pub(super) fn instructions(&self, profile: &Seccomp) -> Result<Vec<ClassicBpfInstruction>, String> {
        let mut all = Vec::new();
        for rule in self.conditional() {
            let then = action_value(rule.action, rule.errno_ret);
            for conditions in alternatives(&rule.args) {
                all.extend(conditional(&conditions, then)?);
            }
        }
        let otherwise = self.unconditional().map(|rule| action_value(rule.action, rule.errno_ret));
        all.push(ret(otherwise.unwrap_or_else(|| default_action(profile))));
        Ok(all)
    }
}

/// Groups a rule's conditions: they are ANDed, unless an argument has several, in which case each is a
/// separate alternative.
fn alternatives(args: &[SeccompArg]) -> Vec<Vec<SeccompArg>> {
    let repeated = |arg: &SeccompArg| args.iter().filter(|other| other.index == arg.index).count() > 1;
    if args.iter().any(repeated) { args.iter().map(|arg| vec![*arg]).collect() } else { vec![args.to_vec()] }
}

/// Emits code that returns the action if all conditions match, and otherwise falls through.
fn conditional(conditions: &[SeccompArg], then: u32) -> Result<Vec<ClassicBpfInstruction>, String> {
    // Build the BPF instructions from the end, because a failed condition must jump over everything after it.
    let mut all = vec![ret(then)];
    for arg in conditions.iter().rev() {
        if arg.index > 5 {
            return Err(format!("a system call has no argument {}", arg.index));
        }
        // A seccomp rule has at most 6 conditions of 6 instructions each, so the jump offset fits in a `u8`.
        let rest =
            u8::try_from(all.len()).map_err(|_| "too many conditions about a system call".to_owned())?;
        all.splice(0..0, condition(arg, rest));
    }
    Ok(all)
}

/// Emits code that falls through if the condition matches, and otherwise skips `rest` further instructions.
/// Arguments are 64-bit but BPF compares 32 bits, so the high half is compared first and the low half breaks
/// ties.
fn condition(arg: &SeccompArg, rest: u8) -> Vec<ClassicBpfInstruction> {
    let low = 16 + 8 * arg.index;
    let half = |value: u64| {
        (u32::try_from(value >> 32).unwrap_or(0), u32::try_from(value & 0xffff_ffff).unwrap_or(0))
    };
    let load_high = load(low + 4);
    let load_low = load(low);
    let (high_value, low_value) = half(arg.value);
    // "Less than" uses the same comparison as "greater than", with the jump targets swapped.
    let order = |code: u16, holds: bool| {
        let (above, below) = if holds { (3, 2 + rest) } else { (3 + rest, 2) };
        let (reached, missed) = if holds { (0, rest) } else { (rest, 0) };
        vec![
            load_high,
            compare(GREATER, high_value, above, 0),
            jump_if_equal(high_value, 0, below),
            load_low,
            compare(code, low_value, reached, missed),
        ]
    };
    match arg.op {
        SeccompOperator::Greater => order(GREATER, true),
        SeccompOperator::GreaterOrEqual => order(GREATER_OR_EQUAL, true),
        SeccompOperator::Less => order(GREATER_OR_EQUAL, false),
        SeccompOperator::LessOrEqual => order(GREATER, false),
        SeccompOperator::Equal => {
            vec![
                load_high,
                jump_if_equal(high_value, 0, 2 + rest),
                load_low,
                jump_if_equal(low_value, 0, rest),
            ]
        }
        SeccompOperator::NotEqual => {
            vec![load_high, jump_if_equal(high_value, 0, 2), load_low, compare(EQUAL, low_value, rest, 0)]
        }
        SeccompOperator::MaskedEqual => {
            let (high, low) = half(arg.value_two);
            vec![
                load_high,
                and(high_value),
                jump_if_equal(high, 0, 3 + rest),
                load_low,
                and(low_value),
                jump_if_equal(low, 0, rest),
            ]
        }
    }
}
