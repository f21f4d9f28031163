//! Runs the commands of the pages in `docs/developing` as they are written.

mod check;
mod crates;
mod explore;
mod local_clusters;
mod testing;
