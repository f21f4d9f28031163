//! A tenant's mistakes on a small machine. `TENANT_SEEDS='4 5'` chooses other seeds, and `TENANT_MISTAKES` the names of
//! those that are played alone.

use test_support::{require_programs, require_root};

use crate::shell::progress;
use crate::tenant::{Interruption, Site, all_mistakes, generate, named_mistakes};

fn is_possible() -> bool {
    require_root() && require_programs(&["kubectl", "busybox", "mkfs.ext4"])
}

#[test]
#[ignore = "takes minutes: .ci/long tenants"]
fn each_mistake_alone_shows_its_cause_and_spares_the_bystander() {
    if !is_possible() {
        return;
    }
    let mistakes = match std::env::var("TENANT_MISTAKES") {
        Ok(names) => named_mistakes(&names),
        Err(_) => all_mistakes(),
    };

    let site = Site::new();
    for mistake in mistakes {
        site.play(&[mistake], 0);
    }
}

#[test]
#[ignore = "takes minutes: .ci/long tenants"]
fn generated_mistakes_together_spare_the_bystander() {
    if !is_possible() {
        return;
    }
    for seed in std::env::var("TENANT_SEEDS").as_deref().unwrap_or("1 2 3 4 5").split_whitespace() {
        progress(&format!("TENANT_SEEDS={seed}"));
        let seed = seed.parse().unwrap();
        Site::new().play(&generate(seed), seed);
    }
}

#[test]
#[ignore = "takes minutes: .ci/long tenants"]
fn mistakes_on_a_joined_machine_spare_the_bystander() {
    if !is_possible() {
        return;
    }
    let site = Site::with_worker();
    site.play(&named_mistakes("full-claim"), 0);
    site.play(&named_mistakes("process-leak memory-leak full-empty-dir doubling-variable"), 0);
    site.play(&named_mistakes("many-large huge-deployment many-services large-policy"), 0);
}

#[test]
#[ignore = "takes minutes: .ci/long tenants"]
fn cluster_restarts_with_a_full_store_and_a_full_disk() {
    if !is_possible() {
        return;
    }
    let site = Site::new();
    site.play_across(Interruption::Kill, &named_mistakes("full-claim rewrite-large"));
    site.play_across(Interruption::Kill, &named_mistakes("many-keys many-large huge-deployment list-storm"));
}

#[test]
#[ignore = "takes minutes: .ci/long tenants"]
fn backup_of_a_full_store_is_restored() {
    if !is_possible() {
        return;
    }
    Site::new().play_across(Interruption::Restore, &named_mistakes("many-large many-small dense-template"));
}
