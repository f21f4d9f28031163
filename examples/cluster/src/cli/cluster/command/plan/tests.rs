mod dump;
mod input;
mod refusals;
mod replacements;

use clap::Parser;

use super::*;
use crate::cli::cluster::command::{ClusterSubcommand, Command};

const CLUSTER: &str = "
{apiVersion: v1, kind: Node, metadata: {name: a, labels: {topology.kubernetes.io/zone: east}},
  status: {capacity: {cpu: 4, memory: 8Gi, pods: 110}}}
---
{apiVersion: v1, kind: Node, metadata: {name: b}, status: {capacity: {cpu: 1, memory: 8Gi, pods: 110}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web},
  spec: {template: {spec: {containers: [{name: c, resources: {requests: {cpu: 2}}}]}}}}";

/// Runs `cluster plan ARGS`, with `CLUSTER` as the dump and in `FILE`.
fn plan(args: &str) -> Result<Output, Failure> {
    plan_with(args, CLUSTER, CLUSTER)
}

/// Runs `cluster plan ARGS --from DUMP`, with these contents of `DUMP` and of `FILE`.
fn plan_with(args: &str, dump: &str, file: &str) -> Result<Output, Failure> {
    let dir = tempfile::tempdir()?;
    std::fs::write(dir.path().join("DUMP"), dump)?;
    std::fs::write(dir.path().join("FILE"), file)?;

    let line = format!("cluster plan {args} --from DUMP");
    let words = line.split(' ').map(|word| match word {
        "DUMP" | "FILE" => dir.path().join(word),
        _ => word.into(),
    });
    let Some(ClusterSubcommand::Plan(command)) = Command::try_parse_from(words)?.subcommand else {
        panic!("it is plan")
    };
    tokio::runtime::Builder::new_current_thread().build()?.block_on(command.answer())
}

#[test]
fn plan_fit_names_what_runs_out() {
    let report = plan("fit FILE").unwrap();
    assert_eq!(
        report.lines[..4],
        ["Deployment default/web: room for 1 more pod.", "", "What runs out:", "  2 nodes: Insufficient cpu"]
    );
    assert_eq!(report.json["workloads"][0]["nodes"]["a"], 1);
}

#[test]
fn plan_drain_fails_if_pod_stays_pending() {
    let report = plan("drain --zone east").unwrap();
    assert_eq!(report.lines[0], "Draining 1 node: 0 pods moved, 1 Pending, 0 not replaced.");
    assert!(report.failure.is_some());
    assert!(plan("drain b node/b").unwrap().failure.is_none());

    for invalid in ["drain", "drain c", "drain --zone west"] {
        assert!(plan(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn plan_consolidate_lists_spare_nodes() {
    let report = plan("consolidate -o json").unwrap();
    assert_eq!(report.json["removable"][0]["node"], "b");
    assert_eq!(report.json["kept"][0]["node"], "a");
}

#[test]
fn plan_flags_keep_dash_for_standard_input() {
    for flag in ["from", "add"] {
        let arg = clap::Arg::new(flag).long(flag).value_parser(clap::value_parser!(PathBuf));
        let command =
            clap::Command::new("plan").arg(crate::cli::cluster::flags::paths::with_home_expansion(arg));
        let matches = command.try_get_matches_from(["plan", &format!("--{flag}"), "-"]).unwrap();
        assert_eq!(matches.get_one::<PathBuf>(flag), Some(&PathBuf::from("-")));
    }
}
