//! Turns source text into programs. It uses the interpreter to reject invalid constants.
//!
//! - `lexer`: tokens
//! - `nesting`: the limit on nested values
//! - `parser`: the grammar
//! - `names`: name resolution and macro expansion
//! - `check`: type checking
//! - `constants`: invalid literals
//! - `cost`: the estimated cost
//! - `compile`: these steps in order

pub(crate) mod check;
pub(crate) mod compile;
pub(crate) mod constants;
pub(crate) mod cost;
pub(crate) mod lexer;
pub(crate) mod names;
pub(crate) mod nesting;
pub(crate) mod parser;
