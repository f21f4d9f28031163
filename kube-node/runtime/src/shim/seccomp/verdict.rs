//! Compiles a seccomp profile's rules for one syscall into BPF.

use std::collections::BTreeMap;

use kube_node_host::oci::{Seccomp, SeccompAction, SeccompArg, SeccompOperator, Syscall};

use super::CompileError;
use super::instruction::{
    ARGS_OFFSET, ClassicBpfInstruction, GREATER, GREATER_OR_EQUAL, KILL_PROCESS, and, compare, jump_if_equal,
    load, ret,
};

/// The action that fails a syscall with `ENOSYS`, as if the kernel lacked it.
pub(super) const RET_ENOSYS: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS.unsigned_abs();
/// The largest errno that a seccomp filter can return.
const MAX_ERRNO: u32 = 4095;
/// The number of arguments in `struct seccomp_data`.
const MAX_ARGS: u32 = 6;
/// The size of an argument in `struct seccomp_data`.
const ARG_BYTES: u32 = 8;

fn action_value(action: SeccompAction, errno: Option<u32>) -> u32 {
    let errno = errno.unwrap_or(libc::EPERM.unsigned_abs()).min(MAX_ERRNO);
    match action {
        SeccompAction::KillThread => libc::SECCOMP_RET_KILL_THREAD,
        SeccompAction::KillProcess => KILL_PROCESS,
        SeccompAction::Trap => libc::SECCOMP_RET_TRAP,
        SeccompAction::Errno => libc::SECCOMP_RET_ERRNO | errno,
        SeccompAction::Trace => libc::SECCOMP_RET_TRACE | errno,
        SeccompAction::Log => libc::SECCOMP_RET_LOG,
        SeccompAction::Allow => libc::SECCOMP_RET_ALLOW,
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
        let mut by_name: BTreeMap<&str, Self> = BTreeMap::new();
        for rule in &profile.syscalls {
            for name in &rule.names {
                by_name.entry(name).or_default().0.push(rule);
            }
        }
        by_name
    }

    fn unconditional(&self) -> Option<&Syscall> {
        self.0.iter().find(|rule| rule.args.is_empty()).copied()
    }

    fn conditional(&self) -> impl Iterator<Item = &Syscall> {
        self.0.iter().filter(|rule| !rule.args.is_empty()).copied()
    }

    /// Returns whether the syscall is permitted for at least some arguments.
    pub(super) fn can_permit(&self, profile: &Seccomp) -> bool {
        let fallback = self.unconditional().map_or(profile.default_action, |rule| rule.action);
        is_permissive(fallback) || self.conditional().any(|rule| is_permissive(rule.action))
    }

    /// Compiles the conditional rules first, with an unconditional rule or the default action as the fallback.
    pub(super) fn instructions(&self, profile: &Seccomp) -> Result<Vec<ClassicBpfInstruction>, CompileError> {
        let mut instructions = Vec::new();
        for rule in self.conditional() {
            let action = action_value(rule.action, rule.errno_ret);
            for conditions in alternatives(&rule.args) {
                instructions.extend(emit_conditional_return(&conditions, action)?);
            }
        }

        let fallback = match self.unconditional() {
            Some(rule) => action_value(rule.action, rule.errno_ret),
            None => default_action(profile),
        };
        instructions.push(ret(fallback));
        Ok(instructions)
    }
}

/// Groups a rule's conditions: they are ANDed, unless an argument has several, in which case each is a
/// separate alternative.
fn alternatives(args: &[SeccompArg]) -> Vec<Vec<SeccompArg>> {
    let repeats_argument =
        args.iter().any(|arg| args.iter().filter(|other| other.index == arg.index).count() > 1);
    if repeats_argument { args.iter().map(|arg| vec![*arg]).collect() } else { vec![args.to_vec()] }
}

/// Emits code that returns the action if all conditions match, and otherwise falls through.
fn emit_conditional_return(
    conditions: &[SeccompArg],
    action: u32,
) -> Result<Vec<ClassicBpfInstruction>, CompileError> {
    // Build the BPF instructions from the end, because a failed condition must jump over everything after it.
    let mut instructions = vec![ret(action)];
    for arg in conditions.iter().rev() {
        if arg.index >= MAX_ARGS {
            return Err(CompileError::NoSuchArgument { index: arg.index });
        }
        // A seccomp rule has at most 6 conditions of 6 instructions each, so the jump offset fits in a `u8`.
        let rest = u8::try_from(instructions.len()).map_err(|_| CompileError::TooManyConditions)?;
        instructions.splice(0..0, emit_condition(arg, rest));
    }
    Ok(instructions)
}

/// Emits code that falls through if the condition matches, and otherwise skips `rest` further instructions.
/// Arguments are 64-bit but BPF compares 32 bits, so the high half is compared first and the low half breaks
/// ties.
fn emit_condition(arg: &SeccompArg, rest: u8) -> Vec<ClassicBpfInstruction> {
    // All supported architectures are little-endian, so the low half comes first.
    let offset = ARGS_OFFSET + ARG_BYTES * arg.index;
    let load_low = load(offset);
    let load_high = load(offset + ARG_BYTES / 2);
    let (high, low) = split_halves(arg.value);

    match arg.op {
        SeccompOperator::Greater | SeccompOperator::GreaterOrEqual => {
            let matches_if = if arg.op == SeccompOperator::Greater { GREATER } else { GREATER_OR_EQUAL };
            vec![
                load_high,
                compare(GREATER, high, 3, 0),
                jump_if_equal(high, 0, 2 + rest),
                load_low,
                compare(matches_if, low, 0, rest),
            ]
        }
        // BPF has no "less than", so this is the opposite comparison with the jump targets swapped.
        SeccompOperator::Less | SeccompOperator::LessOrEqual => {
            let fails_if = if arg.op == SeccompOperator::Less { GREATER_OR_EQUAL } else { GREATER };
            vec![
                load_high,
                compare(GREATER, high, 3 + rest, 0),
                jump_if_equal(high, 0, 2),
                load_low,
                compare(fails_if, low, rest, 0),
            ]
        }
        SeccompOperator::Equal => {
            vec![load_high, jump_if_equal(high, 0, 2 + rest), load_low, jump_if_equal(low, 0, rest)]
        }
        SeccompOperator::NotEqual => {
            vec![load_high, jump_if_equal(high, 0, 2), load_low, jump_if_equal(low, rest, 0)]
        }
        SeccompOperator::MaskedEqual => {
            let (expected_high, expected_low) = split_halves(arg.value_two);
            vec![
                load_high,
                and(high),
                jump_if_equal(expected_high, 0, 3 + rest),
                load_low,
                and(low),
                jump_if_equal(expected_low, 0, rest),
            ]
        }
    }
}

/// Returns the high and the low 32 bits of a value.
fn split_halves(value: u64) -> (u32, u32) {
    ((value >> 32) as u32, value as u32)
}
