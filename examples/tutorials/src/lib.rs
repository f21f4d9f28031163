//! The operator of `tutorial-operator.md`.

include!(concat!(env!("OUT_DIR"), "/src-lib.rs"));
