//! Test of a full queue.

use super::*;

#[test]
fn lines_lost_by_a_full_queue_are_counted_and_reported() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let path = directory.path().join("audit.log");
    let (queue, orders) = sync_channel(LINES_WAITING);
    let (waiting, lost, reopens) = <(Arc<AtomicUsize>, Arc<AtomicU64>, Arc<AtomicBool>)>::default();
    let audit = Audit {
        listed: Arc::default(),
        queue,
        waiting: waiting.clone(),
        lost: lost.clone(),
        reopens: reopens.clone(),
    };
    // No thread writes the lines yet, as if the disk did not respond.
    for _ in 0..USE_LINES_WAITING + 10 {
        audit.login(None, None, Ok(()));
    }
    assert_eq!(audit.lost_lines(), 10);
    audit.record_administration(&Caller::Anonymous, None, "save_state", Ok(()));
    assert_eq!(audit.lost_lines(), 10, "there is room for what administrators do");
    // Now the writing thread starts.
    let logger = Logger::root(slog::Discard, slog::o!());
    let out = AuditOutput::open(AuditTarget::File(path.clone()), (reopens, lost), logger).expect("opened");
    let writer = std::thread::spawn(move || write_all(&orders, &waiting, out));
    audit.flush();
    drop(audit);
    writer.join().expect("it ends with the log");
    let text = std::fs::read_to_string(&path).expect("it is there");
    assert_eq!(text.lines().count(), USE_LINES_WAITING + 2);
    assert!(
        text.contains(r#""operation":"lines_lost","lines":10}"#),
        "{}",
        text.lines().nth(1).unwrap_or("")
    );
}
