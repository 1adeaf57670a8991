//! The mode, ACL, extended attributes and name of the new file.

use super::RenderFixture;
use rustix::fs::{XattrFlags, getxattr, removexattr, setxattr};
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

const ACL: &str = "system.posix_acl_access";

/// Returns `user::rw-, user:SELF:r--, group::---, mask::r--, other::---` as Linux stores it. In a user namespace, no
/// other user may exist.
fn acl_with_one_reader() -> Vec<u8> {
    let nobody = u32::MAX;
    let reader = nix::unistd::getuid().as_raw();
    let entries: [(u16, u16, u32); 5] =
        [(0x01, 6, nobody), (0x02, 4, reader), (0x04, 0, nobody), (0x10, 4, nobody), (0x20, 0, nobody)];
    let mut stored = 2_u32.to_le_bytes().to_vec();
    for (tag, rights, id) in entries {
        stored.extend(tag.to_le_bytes().into_iter().chain(rights.to_le_bytes()).chain(id.to_le_bytes()));
    }
    stored
}

fn attribute(path: &Path, name: &str) -> Option<Vec<u8>> {
    let mut value = [0_u8; 256];
    let length = getxattr(path, name, &mut value[..]).ok()?;
    Some(value[..length].to_vec())
}

fn mode(path: &Path) -> u32 {
    path.metadata().expect("it exists").mode() & 0o7777
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_file_admits_the_same_users_as_the_old_one() {
    let fixture = RenderFixture::start(1).await;
    let out = fixture.path("out");
    let set = |path: &Path, name: &str, value: &[u8]| {
        setxattr(path, name, value, XattrFlags::empty()).expect("the file system has ACLs and attributes");
    };
    assert_eq!(fixture.once("1", &["--mode", "604"]).code, 0);
    assert_eq!(mode(&out), 0o604);
    assert_eq!(fixture.once("1", &["--mode", "0600"]).out, "out is up to date\n");
    assert_eq!(mode(&out), 0o600);
    assert_eq!(fixture.once("1", &["--mode", "999"]).code, 2);

    set(&out, "user.origin", b"test");
    set(&out, ACL, &acl_with_one_reader());
    assert_eq!(fixture.rendered("2"), "2");
    assert_eq!(attribute(&out, ACL), Some(acl_with_one_reader()));
    assert_eq!(attribute(&out, "user.origin"), Some(b"test".to_vec()));

    // The directory's default ACL must not add a reader.
    removexattr(&out, ACL).expect("it has one");
    set(fixture.directory.path(), "system.posix_acl_default", &acl_with_one_reader());
    assert_eq!(fixture.rendered("3"), "3");
    assert_eq!((attribute(&out, ACL), mode(&out)), (None, 0o640));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_file_comes_back_with_its_mode() {
    let fixture = RenderFixture::start(1).await;
    let out = fixture.path("out");
    fixture.write("out", "old");
    std::fs::set_permissions(&out, Permissions::from_mode(0o400)).expect("it is ours");
    let _render = fixture.follow("{{ key('/a', default=1) }}", &[]);
    fixture.wait_for("out", |out| out == "1").await;
    std::fs::remove_file(&out).expect("it exists");
    fixture.put("/a", "2").await;
    fixture.wait_for("out", |out| out == "2").await;
    assert_eq!(mode(&out), 0o400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_check_gets_a_hidden_file_with_the_same_extension() {
    let fixture = RenderFixture::start(1).await;
    fixture.write("template", "text");
    let check = r#"case $OARLOCK_NEW_FILE in "$PWD"/.*.service) ;; *) exit 1 ;; esac"#;
    let mut render =
        fixture.oarlock.command(&["render", "template", "--to=a.service", "--once", "--check", check]);
    assert!(render.current_dir(fixture.directory.path()).output().expect("it runs").status.success());
}
