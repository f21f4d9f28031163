//! The classic BPF instructions that seccomp filters use.

use super::CompileError;

/// A classic BPF instruction (`struct sock_filter`).
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::shim) struct ClassicBpfInstruction {
    pub(super) code: u16,
    /// The number of instructions to skip if the comparison is true.
    pub(super) jump_true: u8,
    /// The number of instructions to skip if the comparison is false.
    pub(super) jump_false: u8,
    pub(super) operand: u32,
}

// The opcodes. libc declares their parts as `u32`, but each fits in one byte.
pub(super) const LOAD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
pub(super) const AND: u16 = (libc::BPF_ALU | libc::BPF_AND | libc::BPF_K) as u16;
pub(super) const JUMP: u16 = (libc::BPF_JMP | libc::BPF_JA) as u16;
pub(super) const EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
pub(super) const GREATER: u16 = (libc::BPF_JMP | libc::BPF_JGT | libc::BPF_K) as u16;
pub(super) const GREATER_OR_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JGE | libc::BPF_K) as u16;
pub(super) const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;

pub(super) const KILL_PROCESS: u32 = libc::SECCOMP_RET_KILL_PROCESS;

// The offsets of the fields in `struct seccomp_data`.
pub(super) const SYSCALL_NUMBER_OFFSET: u32 = 0;
pub(super) const ARCH_OFFSET: u32 = 4;
pub(super) const ARGS_OFFSET: u32 = 16;

const fn statement(code: u16, operand: u32) -> ClassicBpfInstruction {
    ClassicBpfInstruction { code, jump_true: 0, jump_false: 0, operand }
}

/// Loads a word of `struct seccomp_data` into the accumulator.
pub(super) const fn load(offset: u32) -> ClassicBpfInstruction {
    statement(LOAD, offset)
}

/// ANDs the accumulator with `mask`.
pub(super) const fn and(mask: u32) -> ClassicBpfInstruction {
    statement(AND, mask)
}

/// Returns `value` as the filter's action.
pub(super) const fn ret(value: u32) -> ClassicBpfInstruction {
    statement(RETURN, value)
}

/// Jumps forward unconditionally by `count` instructions.
pub(super) fn skip(count: usize) -> Result<ClassicBpfInstruction, CompileError> {
    let count = u32::try_from(count).map_err(|_| CompileError::JumpTooFar)?;
    Ok(statement(JUMP, count))
}

/// Compares the accumulator with `operand` and jumps on the result.
pub(super) const fn compare(code: u16, operand: u32, jump_true: u8, jump_false: u8) -> ClassicBpfInstruction {
    ClassicBpfInstruction { code, jump_true, jump_false, operand }
}

pub(super) const fn jump_if_equal(operand: u32, jump_true: u8, jump_false: u8) -> ClassicBpfInstruction {
    compare(EQUAL, operand, jump_true, jump_false)
}
