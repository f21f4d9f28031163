//! The contract test suite for container runtimes.

mod containers;
mod ends;
mod events;
mod harness;
mod machine;
mod sandboxes;
mod streams;

use kube_shared_base::contract::{Suite, suite};

pub use harness::{RuntimeHarness, Workload};
pub use machine::{MachineHarness, machine_checks};

/// Tests a runtime that has no sandboxes, and leaves it without sandboxes.
///
/// # Panics
/// Panics with a description of the violation if the runtime breaks the [`Runtime`](crate::Runtime) contract.
pub async fn runtime_suite(harness: &RuntimeHarness) {
    runtime_checks().run(harness).await;
    harness.assert_empty().await;
}

/// Returns the checks of [`runtime_suite`], for running a subset. Every check accepts the behaviour of the
/// trait's default methods, and a run reports all checks that fail. A runtime for a real machine also needs
/// [`machine_checks`].
///
/// | group | checks that |
/// |---|---|
/// | `sandboxes` | the runtime is ready; sandboxes are listed as created, match filters, run side by side and take their containers along; claimed handlers run, and unknown ones are refused |
/// | `containers` | containers are listed as created, match filters, have unique names, need a ready sandbox, start once and write their log; metrics and resize work |
/// | `ends` | an exit is kept, and a command that cannot be executed is a start error; stopping signals first, and kills after the shortest grace period; removing kills; unknown IDs are handled |
/// | `streams` | exec has the requested streams, an exit code and a deadline, and needs a running container; attach lasts as long as the container |
/// | `events` | a container's life and its exit are reported |
///
/// No check tests that users, restrictions, limits or other claimed [capabilities](crate::RuntimeCapabilities) are
/// enforced.
pub fn runtime_checks() -> Suite<RuntimeHarness> {
    suite![
        sandboxes::the_runtime_is_ready,
        sandboxes::are_listed_as_made,
        sandboxes::are_selected,
        sandboxes::unknown_handlers_are_invalid,
        sandboxes::take_their_containers_along,
        sandboxes::run_side_by_side,
        sandboxes::run_with_claimed_handlers,
        containers::are_listed_as_made,
        containers::are_selected,
        containers::have_one_name_each,
        containers::need_a_ready_sandbox,
        containers::start_once,
        containers::print_into_their_log,
        containers::are_measured_while_they_run,
        containers::get_other_resources,
        ends::an_exit_is_kept,
        ends::what_cannot_be_executed_is_a_start_error,
        ends::stopping_asks_first,
        ends::stopping_kills_after_the_grace,
        ends::a_shorter_grace_shortens,
        ends::removing_kills,
        ends::what_is_not_there_is_gone,
        streams::a_command_has_input_and_output,
        streams::only_the_streams_asked_for_are_there,
        streams::a_command_has_an_exit_code,
        streams::a_command_has_a_deadline,
        streams::need_a_running_container,
        streams::attaching_lasts_as_long_as_the_container,
        events::tell_a_container_s_life,
        events::tell_an_exit,
    ]
    .with_cleanup(|harness| Box::pin(harness.remove_all()))
}
