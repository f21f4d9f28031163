//! CEL runtime values. Lists, maps and structs contain values, so these modules refer to each other.
//!
//! - `value`: the values, their equality and their order
//! - `json`: lists and maps that borrow from JSON
//! - `structure`: struct literals, and conversion to JSON
//! - `to_string`: conversion to strings
//! - `size`: the sizes that evaluation is charged for
//! - `unordered`: comparison of sets and map lists

pub(crate) mod json;
pub(crate) mod size;
pub(crate) mod structure;
pub(crate) mod to_string;
pub(crate) mod unordered;
pub(crate) mod value;
