//! One worker per pod: looks at the runtime, asks the pure [`plan`](crate::pod) what to do, carries it out and reports.

mod claims;
mod context;
mod driver;
mod hooks;
mod lifecycle;
mod mounts;
mod ops;
mod pull;
mod report;
mod resize;
mod resources;
mod serve;
mod start;

pub(crate) use context::{Context, Latest, News};
pub(crate) use driver::{Admission, Stage, Stages};
pub(crate) use serve::serve;

use driver::Worker;
