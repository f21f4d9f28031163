//! Runs the target that `FUZZ_TARGET` names. With `FUZZ_SEEDS=DIR`, writes every target's seeds and prints its
//! name instead.

#![no_main]

use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs, io, process};

use fuzz::Target;

static SELECTED: LazyLock<Target> = LazyLock::new(|| {
    let name = env::var("FUZZ_TARGET").unwrap_or_default();
    targets().find(|target| target.name == name).expect("FUZZ_TARGET names a target")
});

libfuzzer_sys::fuzz_target!(init: initialize(), |input: &[u8]| {
    SELECTED.run(input);
});

fn initialize() {
    if let Some(corpus) = env::var_os("FUZZ_SEEDS") {
        write_seeds(corpus.as_ref()).expect("the corpus directory is writable");
        process::exit(0);
    }
    LazyLock::force(&SELECTED);
}

fn targets() -> impl Iterator<Item = Target> {
    let targets = fuzz::targets::ALL.into_iter();
    #[cfg(feature = "store")]
    let targets = targets.chain(kube_store::internal::decoders::Decoder::ALL.map(|decoder| Target {
        name: decoder.name,
        check: decoder.feed,
        seeds: decoder.valid,
        max_memory: 1 << 30,
    }));
    targets
}

fn write_seeds(corpus: &Path) -> io::Result<()> {
    for target in targets() {
        let dir = corpus.join(target.name);
        fs::create_dir_all(&dir)?;
        for (index, seed) in (target.seeds)().into_iter().enumerate() {
            fs::write(dir.join(format!("seed-{index}")), seed)?;
        }
        println!("{}", target.name);
    }
    Ok(())
}
