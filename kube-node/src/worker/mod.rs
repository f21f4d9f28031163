//! Pod workers. Each observes one pod in the runtime, computes its actions with the pure [`plan`](crate::pod)
//! function, executes them and reports the status.

mod claims;
mod context;
mod driver;
mod hooks;
mod mounts;
mod ops;
mod probes;
mod pull;
mod report;
mod resize;
mod resources;
mod start;
mod supervisor;

pub(crate) use context::{ApiPodState, PodUpdate, PodWorkerContext};
pub(crate) use driver::{PodAdmissionState, PodTerminationStage, PodTerminationTracker};
pub(crate) use supervisor::supervise;

use driver::PodWorker;
