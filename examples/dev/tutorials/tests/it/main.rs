//! Runs the tests of `docs/tutorials/operator.md` and `docs/tutorials/platform.md`.

mod operator {
    include!(concat!(env!("OUT_DIR"), "/tests-operator.rs"));
}

#[expect(dead_code, reason = "`main` serves until Ctrl-C, so .ci/checks/package runs it")]
#[expect(clippy::print_stdout, reason = "it is a program")]
mod platform {
    include!(concat!(env!("OUT_DIR"), "/src-main.rs"));
}
