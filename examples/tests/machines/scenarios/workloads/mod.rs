//! Runs the commands of the pages in `docs/workloads` as they are written.
