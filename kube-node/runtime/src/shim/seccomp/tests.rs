#![cfg(target_arch = "x86_64")]

use serde_json::{Value, json};

use super::instruction::{AND, EQUAL, GREATER, GREATER_OR_EQUAL, JUMP, LOAD, RETURN};
use super::*;

const X86_64: u32 = 0xC000_003E;
const X86: u32 = 0x4000_0003;
const ALLOWED: u32 = 0x7fff_0000;

const fn errno_action(errno: u32) -> u32 {
    0x0005_0000 | errno
}

/// Interprets a BPF filter as the kernel does.
fn run(filter: &SeccompFilter, arch: u32, number: u32, args: &[u64]) -> u32 {
    let mut data = vec![number, arch, 0, 0];
    data.extend((0..6).flat_map(|at| {
        let arg = args.get(at).copied().unwrap_or(0);
        [arg as u32, (arg >> 32) as u32]
    }));
    let mut at = 0;
    let mut word = 0;
    loop {
        let ClassicBpfInstruction { code, jump_true: then, jump_false: otherwise, operand } =
            filter.program[at];
        let holds = match code {
            LOAD => {
                word = data[operand as usize / 4];
                at += 1;
                continue;
            }
            AND => {
                word &= operand;
                at += 1;
                continue;
            }
            JUMP => {
                at += 1 + operand as usize;
                continue;
            }
            RETURN => return operand,
            EQUAL => word == operand,
            GREATER => word > operand,
            GREATER_OR_EQUAL => word >= operand,
            other => panic!("unknown instruction {other:#x}"),
        };
        at += 1 + usize::from(if holds { then } else { otherwise });
    }
}

fn compile(profile: Value) -> Result<SeccompFilter, String> {
    SeccompFilter::compile(&serde_json::from_value(profile).unwrap()).map_err(|error| error.to_string())
}

fn rule(name: &str, action: &str, args: Value) -> Value {
    json!({"names": [name], "action": action, "args": args})
}

/// Compiles a profile with these rules that also allows `execve`.
fn filter(default: &str, mut rules: Vec<Value>) -> SeccompFilter {
    rules.push(rule("execve", "SCMP_ACT_ALLOW", json!([])));
    compile(json!({"defaultAction": default, "architectures": ["SCMP_ARCH_X86"], "syscalls": rules})).unwrap()
}

#[test]
fn seccomp_argument_comparisons_use_all_64_bits() {
    const HIGH: u64 = 1 << 32;
    let values = [0, 1, 4, 5, 6, HIGH, HIGH + 4, HIGH + 5, HIGH + 6, 2 * HIGH, 2 * HIGH + 5, u64::MAX];
    let check = |op: &str, expected: fn(u64) -> bool| {
        let args = json!([{"index": 2, "value": HIGH + 5, "valueTwo": 4, "op": op}]);
        let filter = filter("SCMP_ACT_ERRNO", vec![rule("read", "SCMP_ACT_ALLOW", args)]);
        for value in values {
            let allowed = run(&filter, X86_64, 0, &[9, 9, value]) == ALLOWED;
            assert_eq!(allowed, expected(value), "{value:#x} {op}");
        }
    };
    check("SCMP_CMP_EQ", |value| value == HIGH + 5);
    check("SCMP_CMP_NE", |value| value != HIGH + 5);
    check("SCMP_CMP_LT", |value| value < HIGH + 5);
    check("SCMP_CMP_LE", |value| value <= HIGH + 5);
    check("SCMP_CMP_GT", |value| value > HIGH + 5);
    check("SCMP_CMP_GE", |value| value >= HIGH + 5);
    check("SCMP_CMP_MASKED_EQ", |value| value & (HIGH + 5) == 4);
}

#[test]
fn seccomp_conditions_are_anded_unless_argument_repeats() {
    let arg = |index: u32, value: u64| json!({"index": index, "value": value, "op": "SCMP_CMP_EQ"});
    let both = filter("SCMP_ACT_ERRNO", vec![rule("read", "SCMP_ACT_ALLOW", json!([arg(0, 1), arg(1, 2)]))]);
    let any = filter("SCMP_ACT_ERRNO", vec![rule("read", "SCMP_ACT_ALLOW", json!([arg(0, 1), arg(0, 2)]))]);
    for (args, of_both, of_any) in
        [([1, 2], true, true), ([1, 3], false, true), ([2, 2], false, true), ([3, 2], false, false)]
    {
        assert_eq!(run(&both, X86_64, 0, &args) == ALLOWED, of_both, "{args:?}");
        assert_eq!(run(&any, X86_64, 0, &args) == ALLOWED, of_any, "{args:?}");
    }
}

#[test]
fn seccomp_conditional_rule_precedes_unconditional_rule() {
    let condition = json!([{"index": 0, "value": 7, "op": "SCMP_CMP_EQ"}]);
    let mut denied = rule("read", "SCMP_ACT_ERRNO", condition);
    denied["errnoRet"] = 13.into();
    let filter = filter("SCMP_ACT_KILL_PROCESS", vec![rule("read", "SCMP_ACT_ALLOW", json!([])), denied]);
    assert_eq!(run(&filter, X86_64, 0, &[7]), errno_action(13));
    assert_eq!(run(&filter, X86_64, 0, &[8]), ALLOWED);
}

#[test]
fn seccomp_uses_syscall_numbers_of_each_architecture() {
    let filter = filter("SCMP_ACT_ERRNO", vec![rule("read", "SCMP_ACT_ALLOW", json!([]))]);
    for (arch, number, expected) in [
        (X86_64, 0, ALLOWED),
        (X86_64, 3, errno_action(1)),
        (X86, 3, ALLOWED),
        (X86, 0, errno_action(1)),
        // Syscalls newer than any in the profile return `ENOSYS`.
        (X86_64, 60, errno_action(38)),
        (X86, 12, errno_action(38)),
        // The `read` syscall of the x32 ABI.
        (X86_64, 0x4000_0000, errno_action(38)),
        // An architecture that the profile does not list.
        (0xC000_00B7, 63, KILL_PROCESS),
    ] {
        assert_eq!(run(&filter, arch, number, &[]), expected, "{number} by {arch:#x}");
    }
}

#[test]
fn default_allow_profile_permits_newer_syscalls() {
    let filter = filter("SCMP_ACT_ALLOW", vec![rule("read", "SCMP_ACT_KILL", json!([]))]);
    for (number, expected) in [(0, 0), (1, ALLOWED), (4000, ALLOWED), (0x4000_0000, errno_action(38))] {
        assert_eq!(run(&filter, X86_64, number, &[]), expected, "{number}");
    }
}

#[test]
fn invalid_seccomp_profile_is_rejected_with_reason() {
    let compile_error = |profile: Value| compile(profile).unwrap_err();
    assert!(compile_error(json!({"defaultAction": "SCMP_ACT_ERRNO"})).contains("does not allow execve"));
    let flags = json!({"defaultAction": "SCMP_ACT_ALLOW", "flags": ["SECCOMP_FILTER_FLAG_X"]});
    assert!(compile_error(flags).contains("SECCOMP_FILTER_FLAG_X"));
    let args = json!([{"index": 6, "value": 0, "op": "SCMP_CMP_EQ"}]);
    let rules = json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [rule("read", "SCMP_ACT_TRAP", args)]});
    assert!(compile_error(rules).contains("no argument 6"));
}
