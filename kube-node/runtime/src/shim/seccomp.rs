//! A container's filter of system calls, as the program that the kernel runs before each.
//!
//! A program is classic BPF over `struct seccomp_data`. It goes to the part for the calling convention, searches the call's number there among
//! ranges of numbers with one outcome, and checks arguments where the rules have conditions. What a profile cannot know is closed in it: calls by a
//! convention that it does not name end the process, and calls newer than all it names do not exist, so that programs fall back to older ones.

mod convention;
mod instruction;
mod verdict;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use kube_node_host::oci::Seccomp;

use convention::{CONVENTIONS, Convention};
use instruction::{KILL_PROCESS, jump_if_equal, load, outcome, skip};
use verdict::{Rules, is_permissive};

pub(super) use instruction::Instruction;

/// The most instructions that the kernel takes.
const LONGEST: usize = 4096;

/// A filter to install.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Filter {
    pub(super) program: Vec<Instruction>,
    pub(super) flags: libc::c_ulong,
}

impl Filter {
    /// Compiles a profile; the error is for its author.
    pub(super) fn compile(profile: &Seccomp) -> Result<Self, String> {
        let rules = Rules::by_name(profile);
        let starts =
            rules.get("execve").map_or(is_permissive(profile.default_action), |r| r.can_permit(profile));
        // Nothing could be executed once the filter is there, and nobody could say why.
        if !starts {
            return Err(
                "the seccomp profile does not allow execve, which starts the container's program".to_owned()
            );
        }
        let program = program(profile, &rules)?;
        let length = program.len();
        if length > LONGEST {
            return Err(format!("the seccomp profile makes {length} instructions, {LONGEST} at most"));
        }
        Ok(Self { program, flags: flags(profile)? })
    }
}

fn program(profile: &Seccomp, rules: &BTreeMap<&str, Rules<'_>>) -> Result<Vec<Instruction>, String> {
    let own = CONVENTIONS.first().ok_or("seccomp is not supported on this architecture")?;
    let is_wanted = |known: &&Convention| {
        known.name == own.name || profile.architectures.iter().any(|name| name == known.name)
    };
    let mut program = vec![load(4)];
    for convention in CONVENTIONS.iter().filter(is_wanted) {
        let part = convention.part(profile, rules)?;
        program.extend([jump_if_equal(convention.audit, 1, 0), skip(part.len())?]);
        program.extend(part);
    }
    program.push(outcome(KILL_PROCESS));
    Ok(program)
}

/// The kernel's numbers for a profile's flags.
fn flags(profile: &Seccomp) -> Result<libc::c_ulong, String> {
    let flag = |name: &String| match name.as_str() {
        // The process has one thread when it gets its filter.
        "SECCOMP_FILTER_FLAG_TSYNC" => Ok(0),
        "SECCOMP_FILTER_FLAG_LOG" => Ok(libc::SECCOMP_FILTER_FLAG_LOG),
        "SECCOMP_FILTER_FLAG_SPEC_ALLOW" => Ok(libc::SECCOMP_FILTER_FLAG_SPEC_ALLOW),
        other => Err(format!("unknown seccomp flag {other:?}")),
    };
    profile.flags.iter().try_fold(0, |all, name| Ok(all | flag(name)?))
}

/// What a profile does with calls that it does not know because they are younger than it.
fn unknown(profile: &Seccomp) -> u32 {
    if is_permissive(profile.default_action) { verdict::default(profile) } else { verdict::NO_SUCH_CALL }
}
