//! A tenant's mistakes on a small machine. `TENANT_SEEDS='4 5'` chooses other seeds, and `TENANT_MISTAKES` the names of
//! those that are played alone.

use test_support::{require_programs, require_root};

use crate::shell::progress;
use crate::tenant::{Site, all_mistakes, generate};

fn is_possible() -> bool {
    require_root() && require_programs(&["kubectl", "busybox", "mkfs.ext4"])
}

#[test]
#[ignore = "takes minutes: .ci/long tenants"]
fn each_mistake_alone_shows_its_cause_and_spares_the_bystander() {
    if !is_possible() {
        return;
    }
    let mut mistakes = all_mistakes();
    if let Ok(names) = std::env::var("TENANT_MISTAKES") {
        let find = |name| *mistakes.iter().find(|mistake| mistake.name == name).expect("a mistake's name");
        mistakes = names.split_whitespace().map(find).collect();
    }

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
