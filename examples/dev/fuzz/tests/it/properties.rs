//! Checks each target on seeded mutations of its valid inputs.

use std::panic::catch_unwind;

use fastrand::Rng;
use fuzz::{Target, targets};

const MAX_INPUT_BYTES: usize = 4096;
const EXTREMES: [&str; 8] =
    ["0", "-1", "1000", "4294967296", "9223372036854775807", "1e308", "é", "\u{10ffff}"];

fn check(target: Target, cases: u64) {
    let seeds = (target.seeds)();
    let run = |input: &[u8]| {
        catch_unwind(|| target.run(input)).unwrap_or_else(|_| panic!("input: {}", input.escape_ascii()))
    };
    for seed in &seeds {
        assert!(run(seed), "rejected seed: {}", seed.escape_ascii());
    }

    let mut accepted = 0;
    for case in 0..cases {
        let mut rng = Rng::with_seed(case);
        let mut input = rng.choice(&seeds).unwrap().clone();
        for _ in 0..rng.usize(1..4) {
            mutate(&mut input, rng.choice(&seeds).unwrap(), &mut rng);
        }
        accepted += u64::from(run(&input) && !seeds.contains(&input));
    }
    assert!((cases / 100..cases).contains(&accepted), "{accepted} of {cases} mutations were accepted");
}

fn mutate(input: &mut Vec<u8>, other: &[u8], rng: &mut Rng) {
    let start = rng.usize(..=input.len());
    let end = input.len().min(start + rng.choice([0, 1, 1, 1, 2, 4, 12]).unwrap());
    let part = &input[start..end];

    let replacement = match rng.u8(..9) {
        0 => return input.truncate(start),
        1 => Vec::new(),
        // Repetition nests brackets and chains operators.
        2 => part.repeat(rng.choice([2, 2, 3, 30, 300]).unwrap()),
        3 => other[rng.usize(..other.len())..].iter().take(rng.usize(1..20)).copied().collect(),
        4 => rng.choice(EXTREMES).unwrap().into(),
        5 => vec![rng.choice([0, 0x7f, 0x80, 0xff]).unwrap(); part.len()],
        6 => part.iter().map(|_| *rng.choice(other).unwrap()).collect(),
        _ => part.iter().map(|byte| byte ^ (1 << rng.u8(..8))).collect(),
    };
    input.splice(start..end, replacement);
    input.truncate(MAX_INPUT_BYTES);
}

#[test]
fn authority_properties_hold() {
    check(targets::AUTHORITY, 5000);
}

#[test]
fn cel_properties_hold() {
    check(targets::CEL, 3000);
}

#[test]
fn json_path_properties_hold() {
    check(targets::JSON_PATH, 5000);
}

#[test]
fn jwt_properties_hold() {
    check(targets::JWT, 3000);
}

#[test]
fn proxy_protocol_properties_hold() {
    check(targets::PROXY_PROTOCOL, 3000);
}

#[test]
fn regexp_properties_hold() {
    check(targets::REGEXP, 600);
}

#[test]
fn spdy_properties_hold() {
    check(targets::SPDY, 2000);
}

#[test]
fn tar_properties_hold() {
    check(targets::TAR, 2000);
}

#[test]
fn template_properties_hold() {
    check(targets::TEMPLATE, 5000);
}

#[test]
fn x509_properties_hold() {
    check(targets::X509, 3000);
}

#[test]
fn yaml_properties_hold() {
    check(targets::YAML, 3000);
}
