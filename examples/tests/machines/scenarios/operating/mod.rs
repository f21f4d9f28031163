//! Runs the commands of the pages in `docs/operating` as they are written.

mod backups;
mod capacity;
mod cluster;
mod components;
mod configuration;
mod fixtures;
mod host;
mod migrating;
mod monitoring;
mod security;
mod troubleshooting;
mod upgrading;
