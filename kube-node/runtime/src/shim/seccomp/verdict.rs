//! What a profile's rules about one call come to.

use std::collections::BTreeMap;

use kube_node_host::oci::{Action, Arg, Operator, Seccomp, Syscall};

use super::instruction::{
    EQUAL, GREATER, Instruction, KILL_PROCESS, NOT_LESS, and, compare, jump_if_equal, load, outcome,
};

/// The call fails as on a kernel without it.
pub(super) const NO_SUCH_CALL: u32 = ERRNO | libc::ENOSYS as u32;
const ERRNO: u32 = 0x0005_0000;
/// The largest error number that the kernel hands on.
const LARGEST: u32 = 4095;

fn value(action: Action, errno: Option<u32>) -> u32 {
    let errno = errno.unwrap_or(libc::EPERM.unsigned_abs()).min(LARGEST);
    match action {
        Action::KillThread => 0,
        Action::KillProcess => KILL_PROCESS,
        Action::Trap => 0x0003_0000,
        Action::Errno => ERRNO | errno,
        Action::Trace => 0x7ff0_0000 | errno,
        Action::Log => 0x7ffc_0000,
        Action::Allow => 0x7fff_0000,
    }
}

/// What happens to calls that no rule is about.
pub(super) fn default(profile: &Seccomp) -> u32 {
    value(profile.default_action, profile.default_errno_ret)
}

/// Whether a call can be made in spite of an action.
pub(super) fn is_permissive(action: Action) -> bool {
    matches!(action, Action::Trace | Action::Log | Action::Allow)
}

/// The rules about one call.
#[derive(Debug, Default)]
pub(super) struct Rules<'a>(Vec<&'a Syscall>);

impl<'a> Rules<'a> {
    /// A profile's rules by the calls that they are about.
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

    /// Whether some arguments let the call through.
    pub(super) fn can_permit(&self, profile: &Seccomp) -> bool {
        let otherwise = self.unconditional().map_or(profile.default_action, |rule| rule.action);
        is_permissive(otherwise) || self.conditional().any(|rule| is_permissive(rule.action))
    }

    /// Conditions first: a rule without any says what happens otherwise.
    pub(super) fn instructions(&self, profile: &Seccomp) -> Result<Vec<Instruction>, String> {
        let mut all = Vec::new();
        for rule in self.conditional() {
            let then = value(rule.action, rule.errno_ret);
            for conditions in alternatives(&rule.args) {
                all.extend(conditional(&conditions, then)?);
            }
        }
        let otherwise = self.unconditional().map(|rule| value(rule.action, rule.errno_ret));
        all.push(outcome(otherwise.unwrap_or_else(|| default(profile))));
        Ok(all)
    }
}

/// Conditions that hold together; each for itself when an argument has several.
fn alternatives(args: &[Arg]) -> Vec<Vec<Arg>> {
    let repeated = |arg: &Arg| args.iter().filter(|other| other.index == arg.index).count() > 1;
    if args.iter().any(repeated) { args.iter().map(|arg| vec![*arg]).collect() } else { vec![args.to_vec()] }
}

/// Ends with an outcome if all conditions hold, and goes on behind it if not.
fn conditional(conditions: &[Arg], then: u32) -> Result<Vec<Instruction>, String> {
    // From the end, since a condition that fails skips all that follows it.
    let mut all = vec![outcome(then)];
    for arg in conditions.iter().rev() {
        if arg.index > 5 {
            return Err(format!("a system call has no argument {}", arg.index));
        }
        // At most 6 conditions of 6 instructions.
        let rest =
            u8::try_from(all.len()).map_err(|_| "too many conditions about a system call".to_owned())?;
        all.splice(0..0, condition(arg, rest));
    }
    Ok(all)
}

/// Goes on behind itself if the condition holds, and else skips `rest` instructions more. Arguments have 64 bits and comparisons 32, so the upper half
/// comes first and the lower one decides when that is the same.
fn condition(arg: &Arg, rest: u8) -> Vec<Instruction> {
    let low = 16 + 8 * arg.index;
    let half = |value: u64| {
        (u32::try_from(value >> 32).unwrap_or(0), u32::try_from(value & 0xffff_ffff).unwrap_or(0))
    };
    let (load_high, load_low) = (load(low + 4), load(low));
    let (high_value, low_value) = half(arg.value);
    // Both orders are one comparison, with its two ways exchanged for "less".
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
        Operator::Greater => order(GREATER, true),
        Operator::GreaterOrEqual => order(NOT_LESS, true),
        Operator::Less => order(NOT_LESS, false),
        Operator::LessOrEqual => order(GREATER, false),
        Operator::Equal => {
            vec![
                load_high,
                jump_if_equal(high_value, 0, 2 + rest),
                load_low,
                jump_if_equal(low_value, 0, rest),
            ]
        }
        Operator::NotEqual => {
            vec![load_high, jump_if_equal(high_value, 0, 2), load_low, compare(EQUAL, low_value, rest, 0)]
        }
        Operator::MaskedEqual => {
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
