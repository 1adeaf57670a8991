//! Seeds of the fuzz targets. The checks themselves are in modules named `fuzzing`, beside the code that they test.

use std::path::Path;

/// Writes a target's first inputs into the folder that `FUZZ_CORPUS` names, if that is set.
pub fn write_seeds(seeds: Vec<Vec<u8>>) {
    let Some(corpus) = std::env::var_os("FUZZ_CORPUS") else { return };
    for (number, seed) in seeds.iter().enumerate() {
        std::fs::write(Path::new(&corpus).join(format!("seed-{number}")), seed).expect("a writable corpus");
    }
}
