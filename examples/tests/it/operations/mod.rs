//! The program `cluster` on one machine, operated with mistakes and in the wrong order. Its containers are simulated.

mod addons;
mod backups;
mod config;
mod machine;
mod settings;
mod startup;
mod store;
