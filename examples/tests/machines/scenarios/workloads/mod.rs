//! Runs the commands of the pages in `docs/workloads` as they are written.

mod debugging;
mod images;
mod ingress;
mod networking;
mod node;
mod nodes;
mod storage;
