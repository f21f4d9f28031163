//! The few instructions of classic BPF that filters are made of.

/// One instruction, as the kernel takes it (`struct sock_filter`).
#[repr(C)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::shim) struct Instruction {
    pub(super) code: u16,
    /// How many instructions to skip when a comparison holds.
    pub(super) then: u8,
    /// How many when it does not.
    pub(super) otherwise: u8,
    pub(super) operand: u32,
}

pub(super) const LOAD: u16 = 0x20;
pub(super) const AND: u16 = 0x54;
pub(super) const SKIP: u16 = 0x05;
pub(super) const EQUAL: u16 = 0x15;
pub(super) const GREATER: u16 = 0x25;
pub(super) const NOT_LESS: u16 = 0x35;
pub(super) const RETURN: u16 = 0x06;

pub(super) const KILL_PROCESS: u32 = 0x8000_0000;

const fn plain(code: u16, operand: u32) -> Instruction {
    Instruction { code, then: 0, otherwise: 0, operand }
}

/// Loads the word at an offset of `struct seccomp_data`: the call's number is at 0, its convention at 4, its arguments from 16.
pub(super) const fn load(offset: u32) -> Instruction {
    plain(LOAD, offset)
}

/// Keeps the bits of a mask.
pub(super) const fn and(mask: u32) -> Instruction {
    plain(AND, mask)
}

/// Ends the program.
pub(super) const fn outcome(value: u32) -> Instruction {
    plain(RETURN, value)
}

/// Skips any number of instructions.
pub(super) fn skip(count: usize) -> Result<Instruction, String> {
    let count = u32::try_from(count).map_err(|_| "the seccomp profile is too large".to_owned())?;
    Ok(plain(SKIP, count))
}

/// Compares the loaded word with a value.
pub(super) const fn compare(code: u16, operand: u32, then: u8, otherwise: u8) -> Instruction {
    Instruction { code, then, otherwise, operand }
}

pub(super) const fn jump_if_equal(operand: u32, then: u8, otherwise: u8) -> Instruction {
    compare(EQUAL, operand, then, otherwise)
}
