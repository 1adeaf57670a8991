//! Runs one piece of work several times, so that a tool such as Callgrind can count its instructions: `oarlock-micro
//! "apply 100 puts" 50`. Some pieces also take an amount of data: `oarlock-micro "hand a lock over after so many times"
//! 50 2000`. Without arguments it lists all pieces.

use oarlock_micro::doors::DOORS;
use oarlock_micro::growth::GROWTHS;
use oarlock_micro::{ALL, LARGE_PUT, work};

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let mut pieces = ALL.iter().chain([&LARGE_PUT]);
    let mut growths = GROWTHS.iter().chain(&DOORS);
    let number = |text: &str| text.parse::<u64>().expect("a number");
    let (mut run, times) = match &arguments[..] {
        [name, times] => {
            let (_, prepare) =
                pieces.find(|(known, _)| known == name).expect("one of the names that are listed");
            (prepare(), number(times))
        }
        [name, times, size] => {
            let piece = growths.find(|piece| piece.name == name).expect("one of the names that are listed");
            ((piece.prepare)(number(size)), number(times))
        }
        _ => {
            let names = pieces.map(|(name, _)| *name).chain(growths.map(|piece| piece.name));
            return names.for_each(|name| println!("{name}"));
        }
    };
    // The first run has additional work, such as allocating memory.
    run();
    work(&mut run, times);
}
