//! Tests of the settings of a member that joins with an invitation.

use super::*;

fn invitation() -> JoinToken {
    let urls = |text| Url::parse_list("test", text).expect("good");
    JoinToken {
        cluster_id: 7,
        name: "n4".into(),
        peer_urls: urls("http://10.0.0.4:2380"),
        client_urls: urls("http://10.0.0.1:2379"),
        authority: None,
        secret: JoinSecret([8; 16]),
    }
}

#[test]
fn an_invitation_says_who_the_member_is() {
    let (_dir, path) = file("n4.join", &format!("{}\n", invitation().to_text()));
    let config = load(&["--join-token-file", &path]).expect("it is enough");
    assert_eq!((config.name.as_str(), config.data_dir.as_path()), ("n4", "n4.oarlock".as_ref()));
    assert_eq!(config.start, ClusterStart::Invited(invitation()));
    for urls in [&config.addresses.listen_peer, &config.addresses.advertise_peer] {
        assert_eq!(texts(urls), ["http://10.0.0.4:2380"]);
    }
    let listens = load(&["--join-token-file", &path, "--listen-peer-urls", "http://0.0.0.0:2380"]);
    let addresses = listens.expect("good").addresses;
    assert_eq!(texts(&addresses.listen_peer), ["http://0.0.0.0:2380"]);
    assert_eq!(texts(&addresses.advertise_peer), ["http://10.0.0.4:2380"]);
    let variable = [("OARLOCK_JOIN_TOKEN", invitation().to_text())];
    let variable = variable.each_ref().map(|(name, text)| (*name, text.as_str()));
    assert_eq!(load_in(&variable, &[]).expect("good").name, "n4");
    let both = load(&["--join-token-file", &path, "--join", "http://10.0.0.1:2379"]);
    assert!(both.expect_err("one of them").to_string().contains("together with --join"));
}

#[test]
fn a_member_that_has_joined_does_without_its_invitation() {
    let lost = load(&["--join-token-file", "/no/such.join"]).expect_err("nobody knows its name").to_string();
    assert!(lost.contains("/no/such.join") && lost.contains("--initial-advertise-peer-urls"), "{lost}");
    let dir = tempfile::tempdir().expect("temporary directory");
    let data = dir.path().join("n4").display().to_string();
    let flags = ["--join-token-file", "/no/such.join", "--name", "n4", "--data-dir", &data];
    let flags = [&flags[..], &["--listen-peer-urls", "http://10.0.0.4:2380"]].concat();
    let new = load(&flags).expect_err("it has no data").to_string();
    assert!(new.contains("/no/such.join"), "{new}");
    std::fs::create_dir_all(dir.path().join("n4/member")).expect("made");
    std::fs::write(dir.path().join("n4/member/marker.json"), "{}").expect("written");
    let config = load(&flags).expect("it has its data");
    assert_eq!(config.start, ClusterStart::AlreadyStarted);
    assert!(config.remarks.iter().any(|remark| remark.contains("passed over")), "{:?}", config.remarks);
}

#[test]
fn an_invitation_counts_beside_the_initial_cluster_if_its_file_exists() {
    let (dir, path) = file("n4.join", &invitation().to_text());
    let data = dir.path().join("data").display().to_string();
    let start = |name: &str| {
        let list = "--initial-cluster=n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380";
        let own = format!("--listen-peer-urls=http://10.0.0.{}:2380", &name[1..]);
        load(&["--join-token-file", &path, list, "--name", name, &own, "--data-dir", &data])
    };
    let invited = start("n4").expect("the file is there");
    assert_eq!((invited.start, invited.missing_invitation), (ClusterStart::Invited(invitation()), None));
    std::fs::write(&path, "oarlock-join-half").expect("written");
    assert!(start("n1").expect_err("it must not found a cluster").to_string().contains("damaged"));
    std::fs::remove_file(&path).expect("removed");
    let founder = start("n1").expect("it is in the list");
    assert!(matches!(founder.start, ClusterStart::New { .. }));
    assert_eq!(founder.missing_invitation, Some(PathBuf::from(&path)));
    let error = start("n4").expect_err("neither listed nor invited").to_string();
    assert!(error.contains("member invite") && error.contains(&path), "{error}");
    let alone = load(&[
        "--join-token-file",
        &path,
        "--initial-cluster=default=http://localhost:2380",
        "--data-dir",
        &data,
    ]);
    assert!(alone.expect_err("nobody could object").to_string().contains("names this member alone"));

    std::fs::create_dir_all(dir.path().join("data/member")).expect("made");
    std::fs::write(dir.path().join("data/member/marker.json"), "{}").expect("written");
    assert_eq!(start("n4").expect("it has its data").remarks, [""; 0]);
    std::fs::write(&path, "oarlock-join-half").expect("written");
    assert_eq!(start("n1").expect("it has its data").start, ClusterStart::AlreadyStarted);
}
