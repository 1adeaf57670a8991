//! Changes a subtree at random, restores it from each kind of source, and checks what ZooKeeper's clients then see.

use super::{ConnectionObserver, EPHEMERAL, PERSISTENT, connect, start};
use oarlock_test_cluster::{Cluster, Oarlock};
use rand::prelude::*;
use std::collections::BTreeMap;
use std::process::{Child, Stdio};
use zookeeper_client::{Acl, Acls, AuthId, Client, CreateMode, Permission, Stat};

/// Data, access list and stat of each lasting znode.
type SeenTree = BTreeMap<String, (Vec<u8>, Vec<Acl>, Stat)>;

async fn read_tree(client: &Client, top: &str) -> SeenTree {
    let mut tree = SeenTree::new();
    let mut paths = vec![top.to_owned()];
    client.sync("/").await.unwrap();
    while let Some(path) = paths.pop() {
        let Ok((data, stat)) = client.get_data(&path).await else { continue };
        paths.extend(client.list_children(&path).await.unwrap().iter().map(|name| format!("{path}/{name}")));
        tree.insert(path.clone(), (data, client.get_acl(&path).await.unwrap().0, stat));
    }
    tree
}

/// A client that changes `/app`, and remembers the highest sequence number that each parent has given out.
struct RandomWriter {
    client: Client,
    random: StdRng,
    numbers: BTreeMap<String, i64>,
}

impl RandomWriter {
    /// Makes changes, many of which fail because their znode exists, or does not.
    async fn change(&mut self, count: usize) {
        for _ in 0..count {
            let depth = self.random.random_range(0..3);
            let names: String =
                (0..depth).map(|_| *["/a", "/a-b", "/c"].choose(&mut self.random).unwrap()).collect();
            let path = format!("/app{names}");
            let data = vec![self.random.random(); *[0, 1, 70_000].choose(&mut self.random).unwrap()];
            let reader = Acl::new(
                Permission::READ,
                AuthId::new("ip", &format!("10.0.0.{}", self.random.random::<u8>())),
            );
            let acl = [Acl::new(Permission::ALL, AuthId::authed()), reader];
            match self.random.random_range(0..12) {
                0..3 => drop(self.client.mkdir(&path, &PERSISTENT).await),
                3..5 => drop(
                    self.client
                        .create(&path, &data, &CreateMode::Persistent.with_acls(Acls::new(&acl)))
                        .await,
                ),
                5..7 => drop(self.client.set_data(&path, &data, None).await),
                7 => drop(self.client.set_acl(&path, &acl, None).await),
                8..11 => drop(self.enqueue(&path).await),
                _ => self.delete_all(&path).await,
            }
        }
    }

    /// Creates a sequential znode. Returns whether its number is new.
    async fn enqueue(&mut self, parent: &str) -> Option<bool> {
        let mode = CreateMode::PersistentSequential.with_acls(Acls::anyone_all());
        let number = self.client.create(&format!("{parent}/item-"), b"", &mode).await.ok()?.1.into_i64();
        let highest = self.numbers.entry(parent.to_owned()).or_insert(-1);
        let is_new = number > *highest;
        *highest = number.max(*highest);
        Some(is_new)
    }

    async fn delete_all(&self, top: &str) {
        for path in read_tree(&self.client, top).await.keys().rev() {
            self.client.delete(path, None).await.unwrap();
        }
    }
}

struct RunningArchiver(Child);

impl Drop for RunningArchiver {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Waits until the archive has everything so far, and returns that revision.
async fn archived_revision(oarlock: &Oarlock, archive: &str) -> String {
    let revision = oarlock.json(&["put", "mark", ""])["revision"].to_string();
    oarlock.retry(&["restore", "mark", "--dry-run", "--revision", &revision, "--archive", archive]).await;
    revision
}

fn assert_restored(earlier: &SeenTree, damaged: &SeenTree, restored: &SeenTree, plan: &str) {
    for (path, (data, acl, _)) in earlier {
        assert!(
            restored.get(path).is_some_and(|znode| (&znode.0, &znode.1) == (data, acl)),
            "{path}\n{plan}"
        );
    }
    for (path, (data, acl, stat)) in restored {
        assert!(earlier.contains_key(path) || plan.contains(&format!("keep    {path}  ")), "{path}\n{plan}");
        let Some((old_data, old_acl, old)) = damaged.get(path) else { continue };
        assert_eq!(stat.czxid, old.czxid, "{path} has lived all the time");
        assert_eq!(stat.version.cmp(&old.version), (data != old_data).cmp(&false), "{path}");
        assert_eq!(stat.aversion.cmp(&old.aversion), (acl != old_acl).cmp(&false), "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_restore_brings_back_data_and_acls_and_repeats_no_number() {
    let seed = std::env::var("TEST_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("TEST_SEED={seed}");
    let cluster = start(Cluster::prepare(3, &[])).await;
    let oarlock = Oarlock::new(&cluster.endpoints());
    let [login, archive, backup, export] = ["login", "archive", "backup", "export"]
        .map(|name| cluster.directory().join(name).display().to_string());
    std::fs::write(&login, "app:secret\n").unwrap();
    let mut archiving = oarlock.command(&["archive", "run", "--to", &archive, "--file-every", "100ms"]);
    let _archiver = RunningArchiver(archiving.stderr(Stdio::null()).spawn().unwrap());
    oarlock.retry(&["archive", "status", &archive]).await;

    let client = connect(&cluster.members[1]).await;
    client.auth("digest", b"app:secret").await.unwrap();
    client.create("/app-neighbour", b"", &EPHEMERAL).await.unwrap();
    let mut observer = ConnectionObserver::new(&client);
    let mut writer = RandomWriter {
        client: client.clone(),
        random: StdRng::seed_from_u64(seed),
        numbers: BTreeMap::new(),
    };

    for source in ["history", "archive", "backup", "export"] {
        writer.change(25).await;
        client.mkdir("/app", &PERSISTENT).await.unwrap();
        let earlier = read_tree(&client, "/app").await;
        let revision = archived_revision(&oarlock, &archive).await;
        let flags = match source {
            "archive" => vec!["--revision", &revision, "--archive", &archive],
            "backup" => {
                oarlock.text(&["snapshot", "save", &backup]);
                vec!["--backup", &backup]
            }
            "export" => {
                std::fs::write(&export, oarlock.text(&["znode", "export", "/", "--login-file", &login]))
                    .unwrap();
                vec!["--file", &export]
            }
            _ => vec!["--revision", &revision],
        };

        writer.numbers.clear();
        writer.change(40).await;
        let oldest =
            if source == "archive" { archived_revision(&oarlock, &archive).await } else { revision.clone() };
        oarlock.text(&["compact", &oldest]);
        let damaged = read_tree(&client, "/app").await;

        let restore =
            [&["znode", "restore", "/app", "--yes", "--login-file", &login], flags.as_slice()].concat();
        let plan = oarlock.text(&restore);
        assert_restored(&earlier, &damaged, &read_tree(&client, "/app").await, &plan);
        let again = oarlock.text(&restore);
        assert!(again.ends_with("0 to create, 0 to update, 0 to delete"), "{source}: {again}");
        for parent in earlier.keys().filter(|path| !path.contains("item")) {
            assert_eq!(writer.enqueue(parent).await, Some(true), "{source}: {parent}\n{plan}");
        }
    }
    observer.assert_never_lost();
    assert!(client.check_stat("/app-neighbour").await.unwrap().is_some());
    cluster.wait_equal_digests().await;
}
