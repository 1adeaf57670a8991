//! Checks that the cost of some work does not grow with the amount of data. Each piece is counted twice, the
//! second time with ten times as much data.

mod counted;

use oarlock_micro::doors::DOORS;
use oarlock_micro::growth::GROWTHS;
use std::io::Write as _;

#[test]
#[ignore = "needs an optimized build"]
fn nothing_grows_faster_than_it_may() {
    let mut faults = Vec::new();
    for piece in GROWTHS.iter().chain(&DOORS) {
        let [one, ten] = [1, 10].map(|times| counted::instructions(piece.name, Some(times * piece.few)));
        let percent = 100 * ten / one.max(1);
        let line = format!("{:<60}{one:>10} instructions, then {percent:>4} %", piece.name);
        // Written directly, because the test harness shows the output of failed tests only.
        writeln!(std::io::stderr(), "{line}").expect("standard error is open");
        if percent > piece.percent_max {
            faults.push(format!("{line}; {} are allowed", piece.percent_max));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}
