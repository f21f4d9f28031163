//! Runs the commands of the pages in `docs/developing` as they are written.
