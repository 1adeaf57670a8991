//! Measures the time of each piece of work: `make measure WHAT=micro`, or `cargo bench -p oarlock-micro -- apply` to select some by
//! name.

use criterion::Criterion;
use oarlock_micro::ALL;

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    for (name, prepare) in ALL {
        let mut run = None;
        criterion.bench_function(name, |bencher| bencher.iter(run.get_or_insert_with(prepare)));
    }
    criterion.final_summary();
}
