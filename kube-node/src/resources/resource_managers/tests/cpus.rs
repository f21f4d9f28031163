//! Tests of the static CPU policy and its options.

use proptest::prelude::{any, prop, prop_assert, prop_assert_eq, proptest};

use super::*;
use crate::resources::resource_managers::plan::exclusive_cpus;

#[test]
fn cpu_manager_takes_whole_sockets_and_cores_and_fills_gaps() {
    let cases = [
        ("app 1", "8"),
        ("app 2", "1,9"),
        ("app 8", "4-7,12-15"),
        ("app 3", "2-3,10"),
        ("app 2", "UnexpectedAdmissionError"),
        ("app 1500m, app 1", "11"),
    ];
    check(&static_config(two_sockets()), &cases);
}

#[test]
fn cpu_manager_pins_only_guaranteed_pods_without_pod_level_resources() {
    let layout = layout(&static_config(two_sockets())).unwrap();
    let mut pod_level = pod("app 2");
    let spec = pod_level.spec.as_mut().unwrap();
    spec.resources = spec.containers[0].resources.clone();
    for pod in [pod_level, pod("app 2 0"), pod("app 2, app 0")] {
        assert_eq!(place(&layout, &mut Assignments::new(), &pod, DeviceInventory::default()), "");
    }
}

#[test]
fn cpu_manager_reuses_cpus_of_init_containers_but_not_of_sidecars() {
    let config = static_config(two_sockets());
    check(&config, &[("init 15, app 15", "1-15 1-15")]);
    check(&config, &[("sidecar 2, init 2, app 2", "1,9 2,10 2,10"), ("app 2", "3,11")]);
    check(&config, &[("init 1, app 2", "8 1,8")]);
    check(&config, &[("sidecar 8, app 8", "UnexpectedAdmissionError")]);
}

#[test]
fn full_pcpus_only_never_splits_a_core() {
    let mut config = static_config(two_sockets());
    config.resource_policies.full_cores_only = true;
    check(&config, &[("app 3", "SMTAlignmentError"), ("app 14", "1-7,9-15"), ("app 2", "SMTAlignmentError")]);
}

#[test]
fn distribute_cpus_across_numa_splits_evenly_over_fewest_nodes() {
    let mut config = static_config(machine(1, 4, 4, 16, 1));
    check(&config, &[("app 6", "1-2,4-7")]);
    config.resource_policies.distribute_across_numa = true;
    check(&config, &[("app 6", "4-6,8-10"), ("app 3", "12-14"), ("app 6", "1-3,7,11,15")]);
}

#[test]
fn uncore_cache_option_keeps_a_container_in_one_cache() {
    let mut config = static_config(machine(1, 1, 4, 16, 1));
    check(&config, &[("app 2", "1-2"), ("app 3", "3-5")]);
    config.resource_policies.align_by_uncore_cache = true;
    check(&config, &[("app 2", "1-2"), ("app 3", "4-6"), ("app 5", "3,8-11")]);
}

#[test]
fn shared_pool_has_reserved_cpus_unless_reservation_is_strict() {
    let mut config = static_config(two_sockets());
    config.resource_policies.reserved_cpus = [6, 7].into();
    let pool = |config: &Config, exclusive| {
        format_list(&layout(config).unwrap().shared_pool(&parse_list(exclusive).unwrap()))
    };
    assert_eq!(pool(&config, "0-3"), "4-15");
    config.resource_policies.strict_cpu_reservation = true;
    assert_eq!([pool(&config, "0-3"), pool(&config, "0-5,8-15")], ["4-5,8-15", "6-7"]);
}

proptest! {
    #[test]
    fn exclusive_cpus_are_exact_and_disjoint(
        counts in prop::collection::vec((1_usize..12, 1_usize..12), 1..8),
        options in any::<[bool; 3]>(),
    ) {
        let mut config = static_config(machine(2, 4, 8, 16, 2));
        let policies = &mut config.resource_policies;
        (policies.distribute_across_numa, policies.align_by_uncore_cache) = (options[0], options[1]);
        if options[2] {
            policies.topology_manager = TopologyManagerPolicy::BestEffort;
        }
        let (layout, mut pods) = (layout(&config).unwrap(), Assignments::new());
        for (init, app) in counts {
            let free = &layout.allocatable_cpus() - &exclusive_cpus(&pods);
            let planned = plan(&layout, &pods, &pod(&format!("init {init}, app {app}")), DeviceInventory::default());
            prop_assert_eq!(planned.is_ok(), init.max(app) <= free.len());
            let Ok(plan) = planned else { continue };
            let [first, second] = [0, 1].map(|index| &plan.assignments[index].cpus);
            let held = first | second;
            prop_assert_eq!([first.len(), second.len(), held.len()], [init, app, init.max(app)]);
            prop_assert!(held.is_subset(&free));
            pods.insert(pods.len().to_string().into(), plan.assignments);
        }
    }
}
