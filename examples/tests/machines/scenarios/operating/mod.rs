//! Runs the commands of the pages in `docs/operating` as they are written.
