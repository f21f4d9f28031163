//! Tests how `bench` ends when it cannot measure.

use std::time::Duration;

use tokio::process::Command;

/// Runs a benchmark that must fail, and returns its standard error.
async fn failure(arguments: &str) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_bench"));
    command.args(arguments.split(' ')).kill_on_drop(true);

    let output = tokio::time::timeout(Duration::from_secs(300), command.output()).await.unwrap().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[tokio::test]
async fn bench_shows_log_of_exited_server() {
    // `ls` names the first flag that it does not know, and exits.
    let error = failure("ctrl --workload pods --program ls").await;

    let (cause, log) = error.split_once("--- log of ls (exit status").expect(&error);
    assert!(cause.contains("ls has exited"), "{error}");
    assert!(log.contains("kubeconfig"), "{error}");
}

#[tokio::test]
async fn bench_times_out() {
    let error = failure("ctrl --workload pods --program ls --timeout 0").await;
    assert!(error.contains("timed out after 0 s"), "{error}");
}
