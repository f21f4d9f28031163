//! Evaluates programs within a cost budget.
//!
//! - `scope`: the values of variables
//! - `evaluate`: the evaluator
//! - `operators`: binary operators
//! - `macros`: comprehensions
//! - `format`: `format` and `strings.quote`
//! - `functions`: the libraries, one file each

pub(crate) mod evaluate;
pub(crate) mod format;
pub(crate) mod functions;
pub(crate) mod macros;
pub(crate) mod operators;
pub(crate) mod scope;
