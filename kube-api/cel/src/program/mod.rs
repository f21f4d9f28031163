//! Programs and their environments: the output of the compiler, and the input of the interpreter.
//!
//! - `builtin`: the table of functions
//! - `ast`: the syntax tree
//! - `cost_model`: the cost formulas of both
//! - `environment`: declared variables and compiled programs
//! - `declarations`: Kubernetes' own environments
//! - `references`: the fields that a program reads

pub(crate) mod ast;
pub(crate) mod builtin;
pub(crate) mod cost_model;
pub(crate) mod declarations;
pub(crate) mod environment;
pub(crate) mod references;
