//! Compiles device rules to eBPF. Cgroup v2 has no files for device rules; instead the kernel runs this
//! program whenever a process in the cgroup opens or creates a device node.

use crate::oci::{DeviceKind, DeviceRule};

/// An eBPF instruction, as defined in `linux/bpf.h`.
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BpfInstruction {
    code: u8,
    registers: u8,
    offset: i16,
    value: i32,
}

const LOAD: u8 = 0x61;
const MOVE: u8 = 0xbf;
const SET: u8 = 0xb7;
const AND: u8 = 0x57;
const SHIFT_RIGHT: u8 = 0x77;
const JUMP_UNLESS_EQUAL: u8 = 0x55;
const EXIT: u8 = 0x95;

/// The return value register: 1 allows the access.
const REG_RETURN: u8 = 0;
/// The register that holds the context pointer on entry, and is later used as scratch.
const REG_CONTEXT: u8 = 1;
const REG_DEVICE_TYPE: u8 = 2;
const REG_ACCESS: u8 = 3;
const REG_MAJOR: u8 = 4;
const REG_MINOR: u8 = 5;

// The byte offsets of the fields of the context, a `struct bpf_cgroup_dev_ctx`.
const ACCESS_TYPE_OFFSET: i16 = 0;
const MAJOR_OFFSET: i16 = 4;
const MINOR_OFFSET: i16 = 8;

// The field `access_type` has the device type in its lower half, and the requested access in its upper half.
const DEVICE_TYPE_MASK: i32 = 0xffff;
const ACCESS_SHIFT: i32 = 16;

// The kernel's `BPF_DEVCG_DEV_*` and `BPF_DEVCG_ACC_*` values.
const DEVICE_BLOCK: i32 = 1;
const DEVICE_CHARACTER: i32 = 2;
const ACCESS_MKNOD: i32 = 1;
const ACCESS_READ: i32 = 2;
const ACCESS_WRITE: i32 = 4;
const ACCESS_ALL: i32 = ACCESS_MKNOD | ACCESS_READ | ACCESS_WRITE;

fn instruction(code: u8, target: u8, source: u8, offset: i16, value: i32) -> BpfInstruction {
    let registers = if cfg!(target_endian = "big") { target << 4 | source } else { source << 4 | target };
    BpfInstruction { code, registers, offset, value }
}

/// Loads the 32-bit field at `offset` of the context.
fn load_context(target: u8, offset: i16) -> BpfInstruction {
    instruction(LOAD, target, REG_CONTEXT, offset, 0)
}

fn copy_register(target: u8, source: u8) -> BpfInstruction {
    instruction(MOVE, target, source, 0, 0)
}

/// Applies an operation to a register and a constant.
fn with_constant(code: u8, target: u8, value: i32) -> BpfInstruction {
    instruction(code, target, 0, 0, value)
}

/// Compiles device rules to an eBPF program. The last matching rule wins, and the default is to deny.
pub(super) fn compile(rules: &[DeviceRule]) -> Vec<BpfInstruction> {
    let mut program = vec![
        load_context(REG_DEVICE_TYPE, ACCESS_TYPE_OFFSET),
        copy_register(REG_ACCESS, REG_DEVICE_TYPE),
        with_constant(AND, REG_DEVICE_TYPE, DEVICE_TYPE_MASK),
        with_constant(SHIFT_RIGHT, REG_ACCESS, ACCESS_SHIFT),
        load_context(REG_MAJOR, MAJOR_OFFSET),
        load_context(REG_MINOR, MINOR_OFFSET),
    ];
    for rule in rules.iter().rev() {
        let conditions = conditions(rule);
        let matches_all = conditions.is_empty();
        program.extend(conditions);
        program.extend(verdict(rule.allow));
        if matches_all {
            // Stop after a rule that matches every device, because the BPF verifier rejects programs with
            // unreachable instructions.
            return program;
        }
    }
    program.extend(verdict(false));
    program
}

fn verdict(allow: bool) -> [BpfInstruction; 2] {
    [with_constant(SET, REG_RETURN, allow.into()), instruction(EXIT, 0, 0, 0, 0)]
}

/// Returns a rule's match instructions, which jump over the following verdict if the rule does not match.
fn conditions(rule: &DeviceRule) -> Vec<BpfInstruction> {
    let mut checks = Vec::new();
    match rule.kind {
        Some(DeviceKind::Block) => checks.push(jump_unless_equal(REG_DEVICE_TYPE, DEVICE_BLOCK)),
        Some(DeviceKind::Character) => checks.push(jump_unless_equal(REG_DEVICE_TYPE, DEVICE_CHARACTER)),
        None => {}
    }

    // The rule matches only if it lists every kind of access that is requested.
    let unlisted_access = ACCESS_ALL & !access_bits(&rule.access);
    if unlisted_access != 0 {
        checks.extend([
            copy_register(REG_CONTEXT, REG_ACCESS),
            with_constant(AND, REG_CONTEXT, unlisted_access),
            jump_unless_equal(REG_CONTEXT, 0),
        ]);
    }

    // No device has the number -1, so a number that is out of range matches nothing.
    if let Some(major) = rule.major {
        checks.push(jump_unless_equal(REG_MAJOR, i32::try_from(major).unwrap_or(-1)));
    }
    if let Some(minor) = rule.minor {
        checks.push(jump_unless_equal(REG_MINOR, i32::try_from(minor).unwrap_or(-1)));
    }

    for (remaining, check) in checks.iter_mut().rev().enumerate() {
        if check.code == JUMP_UNLESS_EQUAL {
            // Jump over the remaining checks and the two verdict instructions.
            check.offset = i16::try_from(remaining + 2).unwrap_or(i16::MAX);
        }
    }
    checks
}

/// Returns a conditional jump whose offset the caller still has to set.
fn jump_unless_equal(register: u8, value: i32) -> BpfInstruction {
    instruction(JUMP_UNLESS_EQUAL, register, 0, 0, value)
}

fn access_bits(letters: &str) -> i32 {
    let mut bits = 0;
    for letter in letters.chars() {
        match letter {
            'm' => bits |= ACCESS_MKNOD,
            'r' => bits |= ACCESS_READ,
            'w' => bits |= ACCESS_WRITE,
            _ => {}
        }
    }
    bits
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Interprets an eBPF program as the kernel would.
    fn run(program: &[BpfInstruction], kind: i32, access: i32, major: i32, minor: i32) -> bool {
        let context = [access << 16 | kind, major, minor];
        let mut registers = [0_i32; 6];
        let mut pc = 0;
        loop {
            let BpfInstruction { code, registers: pair, offset, value } = program[pc];
            let target = usize::from(pair & 15);
            let source = usize::from(pair >> 4);
            pc += 1;
            match code {
                LOAD => registers[target] = context[usize::try_from(offset / 4).unwrap()],
                MOVE => registers[target] = registers[source],
                SET => registers[target] = value,
                AND => registers[target] &= value,
                SHIFT_RIGHT => registers[target] >>= value,
                JUMP_UNLESS_EQUAL if registers[target] != value => pc += usize::try_from(offset).unwrap(),
                JUMP_UNLESS_EQUAL => {}
                EXIT => return registers[0] == 1,
                other => panic!("unknown instruction {other:x}"),
            }
        }
    }

    fn rule(
        allow: bool,
        kind: Option<DeviceKind>,
        major: Option<u32>,
        minor: Option<u32>,
        access: &str,
    ) -> DeviceRule {
        DeviceRule { allow, kind, major, minor, access: access.to_owned() }
    }

    #[test]
    fn device_filter_last_matching_rule_wins() {
        let program = compile(&[
            rule(false, None, None, None, "rwm"),
            rule(true, Some(DeviceKind::Block), None, None, "m"),
            rule(true, Some(DeviceKind::Character), Some(1), Some(3), "rw"),
            rule(true, Some(DeviceKind::Character), Some(136), None, "rwm"),
            rule(false, Some(DeviceKind::Character), Some(136), Some(9), "w"),
        ]);
        for (kind, access, major, minor, expected) in [
            (1, 1, 254, 0, true),
            (1, 2, 254, 0, false),
            (1, 3, 254, 0, false),
            (2, 6, 1, 3, true),
            (2, 1, 1, 3, false),
            (2, 2, 1, 4, false),
            (2, 7, 136, 1, true),
            (2, 4, 136, 9, false),
            (2, 2, 136, 9, true),
        ] {
            assert_eq!(
                run(&program, kind, access, major, minor),
                expected,
                "{kind} {access} {major} {minor}"
            );
        }
        assert!(!run(&compile(&[]), 2, 2, 1, 3));
        assert!(run(
            &compile(&[rule(false, None, None, None, "rwm"), rule(true, None, None, None, "rwm")]),
            2,
            2,
            1,
            3
        ));
    }
}
