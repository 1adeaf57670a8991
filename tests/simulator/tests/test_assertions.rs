//! Checks that the simulator enables the assertions that a real member leaves out.

use oarlock_simulator::sim::faults::Profile;
use oarlock_simulator::sim::run::run;

#[test]
fn test_assertions_are_off_until_a_simulation_begins() {
    // The switch belongs to the thread, so a new one has the default.
    let thread = std::thread::spawn(|| {
        let violate = || oarlock_state::test_assert!(std::hint::black_box(false), "violated on purpose");
        violate();

        run(0, Profile::Locks, false).verdict.expect("the seed passes");
        assert!(std::panic::catch_unwind(violate).is_err());
    });
    thread.join().expect("the assertions are first off, and then on");
}
