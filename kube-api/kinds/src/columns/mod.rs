//! The printer columns of each kind, and how their cells are computed from an object.

mod age;
mod autoscaler;
pub(crate) mod cell_format;
mod cells;
mod extensions;
mod pod;
mod printer;
pub(crate) mod spec;
pub(crate) mod storage_class;
mod versioned;

pub use age::{human_duration, since};
pub use printer::{Column, Printer};
