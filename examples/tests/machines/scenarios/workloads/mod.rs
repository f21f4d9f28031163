//! Runs the commands of the pages in `docs/workloads` as they are written.

mod debugging;
mod fixtures;
mod images;
mod ingress;
mod networking;
mod nodes;
mod storage;
