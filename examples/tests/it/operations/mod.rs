//! Tests how the `cluster` binary handles operator mistakes and out-of-order commands on one machine, with a
//! fake container runtime.

mod addons;
mod backups;
mod config;
mod data_dir;
mod doctor;
mod health;
mod logs;
mod machine;
mod settings;
mod startup;
mod store;
mod uninstall;
mod users;
