//! Integration tests that run the controllers against an in-process API server, in paused tokio time.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod accounts;
mod attachments;
mod autoscaling;
mod cluster;
mod crashes;
mod custom_controller;
mod custom_resource;
mod daemonsets;
mod day;
mod election;
mod external;
mod fake;
mod faults;
mod garbage_collection;
mod identity;
mod idle;
mod jobs;
mod load_balancers;
mod migration;
mod namespaces;
mod nesting;
mod nodes;
mod quota;
mod recent;
mod scenarios;
mod selinux;
mod simulation;
mod stateful;
mod storage;
mod stored;
mod survivors;
mod workloads;
