//! Tests of the simulated disk's faults.

use super::*;

fn written(disk: &SimDisk, sync: bool) {
    let mut file = disk.create(Path::new("a")).expect("new");
    disk.sync_dir(Path::new("")).expect("no fault");
    file.write_at(0, &[1; 1000]).expect("no fault");
    file.sync().expect("no fault");
    file.write_at(500, &[2; 1000]).expect("no fault");
    if sync {
        file.sync().expect("no fault");
    }
}

fn content(disk: &SimDisk) -> Vec<u8> {
    let file = disk.open(Path::new("a")).expect("exists");
    let mut bytes = vec![0; file.len().expect("known") as usize];
    file.read_at(0, &mut bytes).expect("within");
    bytes
}

#[test]
fn what_was_synced_survives_and_the_rest_may_not() {
    let mut torn = 0;
    for seed in 0..64 {
        let mut chance = Chance::new(seed);
        let disk = SimDisk::default();
        written(&disk, true);
        let whole = content(&disk);
        disk.power_cut(&mut chance, false);
        assert_eq!(content(&disk), whole);

        let disk = SimDisk::default();
        written(&disk, false);
        disk.power_cut(&mut chance, false);
        let after = content(&disk);
        assert_eq!(after[..384], [1; 384], "sectors that were not written again stay");
        torn += usize::from(after != whole && after.contains(&2));
    }
    assert!(torn > 0, "some write was torn in the middle");
}

#[test]
fn what_a_failed_sync_dropped_no_later_sync_brings_back() {
    let disk = SimDisk::default();
    let mut file = disk.create(Path::new("a")).expect("new");
    disk.sync_dir(Path::new("")).expect("no fault");
    file.write_at(0, &[1; 512]).expect("no fault");
    file.sync().expect("no fault");
    file.write_at(0, &[2; 256]).expect("no fault");
    disk.arm(DiskFault::SyncFails);
    assert!(file.sync().is_err());
    assert_eq!(content(&disk)[..256], [2; 256], "the cache shows it");
    file.write_at(0, &[3; 128]).expect("no fault");
    file.sync().expect("the second time it works");
    disk.power_cut(&mut Chance::new(1), false);
    let after = content(&disk);
    assert_eq!(after[..128], [3; 128], "written again and synced");
    assert_eq!(after[128..512], [1; 384], "counted as clean, and was not written");
}

#[test]
fn a_killed_process_loses_nothing() {
    let disk = SimDisk::default();
    written(&disk, false);
    let whole = content(&disk);
    disk.power_cut(&mut Chance::new(1), true);
    assert_eq!(content(&disk), whole);
}

#[test]
fn trouble_strikes_where_it_should() {
    let disk = SimDisk::default();
    written(&disk, true);
    let mut file = disk.open(Path::new("a")).expect("exists");
    disk.arm(DiskFault::SyncFails);
    assert!(file.sync().is_err());
    assert!(file.sync().is_ok(), "only once, as the kernel reports it");
    disk.arm(DiskFault::Full { bytes: 10 });
    assert!(file.write_at(0, &[3; 100]).is_ok(), "space that is there already");
    assert!(file.write_at(1495, &[3; 100]).is_err());
    disk.arm(DiskFault::PowerCut { operations: 1 });
    assert!(file.sync().is_ok());
    assert!(file.sync().is_err());
    assert_eq!(disk.take_struck(), Some("power cut"));
}

#[test]
fn a_disk_that_lies_says_that_all_is_well() {
    for (fault, at) in [(DiskFault::LosesWrite, None), (DiskFault::MisplacesWrite, Some(MISPLACED_BY))] {
        let disk = SimDisk::default();
        written(&disk, true);
        let before = content(&disk);
        disk.arm(fault);
        let mut file = disk.open(Path::new("a")).expect("exists");
        file.write_at(0, &[7; 10]).expect("it says so");
        file.sync().expect("it says so");
        assert!(disk.has_lied());
        let found = content(&disk).windows(10).position(|bytes| bytes == [7; 10]);
        assert_eq!(found, at);
        assert!(at.is_some() || content(&disk) == before);
        file.write_at(0, &[7; 10]).expect("only once");
        assert_eq!(content(&disk)[..10], [7; 10]);
    }
}

#[test]
fn names_are_lost_until_the_directory_is_synced() {
    let mut lost = 0;
    for seed in 0..16 {
        let disk = SimDisk::default();
        disk.create(Path::new("a")).expect("new");
        disk.power_cut(&mut Chance::new(seed), false);
        lost += usize::from(disk.open(Path::new("a")).is_err());
    }
    assert!((1..16).contains(&lost));
}
