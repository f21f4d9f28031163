//! Pod workers, like upstream's `podWorkers` and `SyncPod`. Each is one task that syncs one pod.
//!
//! # One pod's life
//! 1. The dispatcher runs [`admission`] and spawns a worker under a [`supervisor`]. From then on it only sends
//!    [`PodUpdate`]s and wakes the worker for runtime events.
//! 2. The loop in [`pod_worker`] observes the runtime, syncs, and sleeps until something happens.
//! 3. A sync asks the pure [`plan`](crate::pod::plan::plan) for actions, and starts each as one of the
//!    [`operations`]: mount the volumes, create the sandbox, start or stop a container. Unlike upstream's, it
//!    does not wait for them. Each result is recorded in the [state](crate::pod::worker_state) and causes the
//!    next sync.
//! 4. Every sync also computes the [status](crate::pod::status::compute), and sends it if it has changed.
//! 5. For a pod that is deleted or terminated, the plan stops the containers and the sandbox and unmounts the
//!    volumes. A deleted pod is removed from the API server once that has its final status.
//! 6. When the pod is gone from there and from the runtime, the plan says `Forget`, and the worker exits.
//!
//! # The parts of a worker
//! | part | owns | upstream |
//! |---|---|---|
//! | [`tracked_pod`] | the pod, with its own and the API server's status | the pod manager's entry |
//! | [`observer`] | the sandboxes and containers in the runtime; it drops the state and files of those that are gone | the PLEG's pod cache |
//! | [`worker_state`](crate::pod::worker_state) | backoffs, failures, probe results and resizes, without I/O | backoff and reason caches |
//! | [`tasks`] | the running operations | |
//! | [`volumes`] | the mounted volumes, and the watches on their sources | the volume manager's state |
//! | [`probes`] | the probe tasks | the prober manager |
//! | [`status_reporter`] | when the status is sent | the status manager |
//! | [`events`], [`trace`] | the events and spans that span several syncs | |

pub(crate) mod admission;
mod context;
mod events;
mod observer;
mod operations;
mod pod_worker;
mod probes;
mod status_reporter;
mod supervisor;
mod tasks;
mod trace;
mod tracked_pod;
mod update;
mod volumes;

use jiff::SignedDuration;

pub(crate) use admission::PodAdmissionState;
pub(crate) use context::PodWorkerContext;
pub(crate) use supervisor::supervise;
pub(crate) use update::{ApiPodState, PodUpdate};

/// The delay before a failed operation is retried.
const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(2);
