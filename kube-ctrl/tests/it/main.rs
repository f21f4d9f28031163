//! Controllers against an API in process, in paused time.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod accounts;
mod attachments;
mod balancers;
mod cluster;
mod collection;
mod crashes;
mod daemons;
mod day;
mod days;
mod election;
mod fake;
mod identity;
mod idle;
mod jobs;
mod migration;
mod namespaces;
mod nesting;
mod nodes;
mod outside;
mod quota;
mod recent;
mod scaling;
mod stateful;
mod storage;
mod stored;
mod stories;
mod stranger;
mod survivors;
mod trouble;
mod workloads;
