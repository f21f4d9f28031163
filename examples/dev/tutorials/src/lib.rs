//! The operator of `docs/tutorials/operator.md`.

include!(concat!(env!("OUT_DIR"), "/src-lib.rs"));
