//! The I/O layer: feeds watch events into the scheduler core and sends the core's commands to the API server.
//!
//! One task runs the scheduling loop, and owns the snapshot and the queue. Watches, bindings and all other API
//! requests run in tasks of their own. A pod passes through these modules:
//!
//! | module | job |
//! |---|---|
//! | `scheduler` | starts the tasks, and shuts them down |
//! | `watches`, `reflector` | list, watch and decode each kind |
//! | `run` | the scheduling loop, which alternates between applying changes and scheduling pods |
//! | `core`, `event_handlers`, `evictions` | the state behind the loop, without I/O |
//! | `extender_cycle` | the scheduling cycle of a pod that extenders are interested in |
//! | `bind` | the binding cycle, from the wait at Permit to PostBind |
//! | `outbox`, `report` | conditions, evictions and Events |

mod bind;
mod core;
mod event_handlers;
mod evictions;
mod extender_cycle;
mod metric_handles;
mod outbox;
mod reflector;
mod report;
mod run;
mod scheduler;
mod server_version;
mod timer;
mod watches;

pub use scheduler::Scheduler;
