//! Tests of the ledger.

use super::MemoryUse::{Requests, Responses};
use super::*;
use bytes::Bytes;
use oarlock_wait::stays_pending;

const MIB: usize = 1 << 20;

fn account(ledger: &Arc<Ledger>, host: u8) -> ClientAccount {
    ledger.open_account([10, 0, 0, host].into())
}

async fn is_closed(account: &ClientAccount) -> bool {
    !stays_pending(Duration::ZERO, account.stalled()).await
}

#[test]
fn greedy_sockets_stay_within_the_capacity_and_leave_room_for_a_newcomer() {
    for (purpose, name) in MemoryUse::ALL {
        for sockets in [1, 3, 500] {
            let ledger = Ledger::new(96 * MIB);
            let greedy: Vec<_> = (0..sockets).map(|_| account(&ledger, 1)).collect();
            greedy.iter().for_each(|account| account.note_user("jobs"));
            let attempts = greedy.iter().cycle().take(5000);
            let charges: Vec<_> =
                attempts.filter_map(|account| account.try_charge(purpose, MIB / 2)).collect();

            let used = ledger.used(purpose);
            assert!(
                (ledger.capacity(purpose) / 2..ledger.capacity(purpose)).contains(&used),
                "{name} {sockets}"
            );
            assert!(account(&ledger, 1).has_room(purpose, 32 << 10), "{name} {sockets}");
            let largest = ledger.largest_client().expect("there are some");
            assert_eq!((largest.user.as_str(), largest.bytes), ("jobs", used));

            drop((charges, greedy));
            assert_eq!((ledger.used(purpose), ledger.largest_client()), (0, None));
        }
    }
}

#[test]
fn a_buffer_is_charged_until_its_last_part_is_sent() {
    let ledger = Ledger::new(96 * MIB);
    let mut buffer = account(&ledger, 1).until_sent(Bytes::from(vec![7; MIB]));
    drop(buffer.split_to(MIB - 1));
    assert!(ledger.used(Responses) >= MIB);
    drop(buffer);
    assert_eq!(ledger.used(Responses), 0);
}

#[tokio::test(start_paused = true)]
async fn a_message_above_the_capacity_waits_until_it_is_alone() {
    let ledger = Ledger::new(6 * MIB);
    let other = account(&ledger, 1).charge(Requests, MIB / 2);
    let client = account(&ledger, 2);
    let mut waiting = std::pin::pin!(client.wait_for_room(Requests, 2 * MIB));
    assert!(stays_pending(Duration::ZERO, &mut waiting).await);
    drop(other);
    assert!(!stays_pending(Duration::ZERO, waiting).await);
}

#[tokio::test(start_paused = true)]
async fn only_a_large_stalled_socket_is_closed_and_only_while_others_wait() {
    let ledger = Ledger::new(96 * MIB);
    let [stalled, paused, reading, waiting] = [1, 2, 3, 4].map(|host| account(&ledger, host));
    let _unsent = [stalled.unsent(35 * MIB), paused.unsent(MIB), reading.unsent(38 * MIB)];
    let check = |refused: &ClientAccount| {
        assert!(!refused.has_room(Responses, 4 * MIB));
        reading.note_sent(2 * MIB);
        ledger.close_stalled();
    };

    check(&stalled);
    check(&stalled);
    assert!(!is_closed(&stalled).await, "it delays only itself");
    check(&waiting);
    assert!(is_closed(&stalled).await);
    assert!(!is_closed(&paused).await && !is_closed(&reading).await);
}
