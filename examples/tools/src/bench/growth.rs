//! Finds work that grows faster than the number of objects: creates and deletes N and 10 N objects of each kind, each
//! time in a new cluster, and compares the CPU time and memory that they cost.

mod case;
mod cluster;

use std::fmt;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::watchdog::guard;
use crate::{Failure, progress};
use case::Case;
use cluster::{MeasuredCluster, Usage};

const FACTOR: usize = 10;
/// The highest ratio that counts as linear growth.
const MAX_RATIO: f64 = 13.0;
/// Less growth than this, in MiB, is within what the allocator holds in reserve.
const MIN_MEMORY_GROWTH: f64 = 4.0;
/// Less CPU time than this, in seconds, is too few clock ticks to divide by.
const MIN_CPU: f64 = 0.05;

/// Options for `bench growth`.
#[derive(Args)]
pub(crate) struct GrowthBenchOptions {
    /// Run only these cases.
    cases: Vec<String>,
    /// The `cluster` binary to measure [default: the one next to this binary].
    #[arg(long, value_name = "FILE")]
    cluster: Option<PathBuf>,
    /// Read the cases from this file, which has the format of `growth/cases.yaml` in the source.
    #[arg(long, value_name = "FILE")]
    table: Option<PathBuf>,
    /// Use this N instead of each case's own.
    #[arg(long, value_name = "N")]
    count: Option<usize>,
}

/// The cost of one case at N and at 10 N.
struct Growth {
    name: String,
    count: usize,
    small: Cost,
    large: Cost,
}

/// The cost of one run.
struct Cost {
    create: Usage,
    /// CPU time in seconds.
    delete: f64,
}

impl fmt::Display for Growth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, count, small, large } = self;
        let measures = [
            (small.create.cpu, large.create.cpu, MIN_CPU, 2),
            (small.create.memory, large.create.memory, MIN_MEMORY_GROWTH, 0),
            (small.delete, large.delete, MIN_CPU, 2),
        ];
        write!(f, "{name}\t{count}")?;
        let mut highest = 0.0_f64;
        for (small, large, floor, digits) in measures {
            let ratio = large / small.max(floor);
            write!(f, "\t{small:.digits$}\t{large:.digits$}\t{ratio:.1}")?;
            highest = highest.max(ratio);
        }
        if highest > MAX_RATIO { write!(f, "\tabove {MAX_RATIO}") } else { Ok(()) }
    }
}

/// Runs the cases, and prints each one's line as soon as it is measured. Requires root and `ip`.
pub(crate) async fn run(options: GrowthBenchOptions) -> Result<(), Failure> {
    let program = options.cluster.unwrap_or(std::env::current_exe()?.with_file_name("cluster"));
    let table = options.table.map_or(Ok(case::TABLE.to_owned()), std::fs::read_to_string)?;
    let cases = Case::select(&table, &options.cases)?;
    crate::namespace::isolated(async move || {
        println!(
            "case\tN\tcpu-s\t10N-cpu-s\tratio\tmib\t10N-mib\tratio\tdelete-cpu-s\t10N-delete-cpu-s\tratio"
        );
        for case in cases {
            let count = options.count.unwrap_or(case.count);
            let small = measure(&program, &case, count).await?;
            let large = measure(&program, &case, count * FACTOR).await?;
            println!("{}", Growth { name: case.name, count, small, large });
        }
        Ok(())
    })
    .await
}

async fn measure(program: &Path, case: &Case, count: usize) -> Result<Cost, Failure> {
    progress::step(format!("{}: {count} objects", case.name));
    let cluster = MeasuredCluster::spawn(program, &case.flags)?;
    let measured = async {
        let client = cluster.wait_until_serving().await?;
        case.prepare(&client).await?;
        let before = cluster.usage_when_idle().await?;
        case.create(&client, count).await?;
        let after = cluster.usage_when_idle().await?;
        let create = Usage { cpu: after.cpu - before.cpu, memory: after.memory - before.memory };
        case.delete(&client, count).await?;
        Ok(Cost { create, delete: cluster.usage_when_idle().await?.cpu - after.cpu })
    };
    let cost = guard(measured).await;

    let removed = cluster.remove().await;
    cost.and_then(|cost| removed.map(|()| cost))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growth_above_limit_is_marked() {
        let line = |cpu, delete| {
            let small = Cost { create: Usage { cpu: 0.5, memory: 0.0 }, delete: 0.2 };
            let large = Cost { create: Usage { cpu, memory: 20.0 }, delete };
            Growth { name: "pods".to_owned(), count: 200, small, large }.to_string()
        };
        assert_eq!(line(5.0, 2.0), "pods\t200\t0.50\t5.00\t10.0\t0\t20\t5.0\t0.20\t2.00\t10.0");
        assert!(line(7.0, 2.0).ends_with("above 13") && line(5.0, 3.0).ends_with("above 13"));
    }
}
