//! The I/O layer: feeds watch events into the scheduler core and sends the core's commands to the API server.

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
mod server_version;
mod timer;
mod watches;

pub use run::Scheduler;
