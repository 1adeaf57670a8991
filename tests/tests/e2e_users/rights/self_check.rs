//! Tests that the check of all calls fails for a real member that gives no answer, or none about permissions.

use super::{Entitled, wrong_answers};
use crate::scene::{Caller, Door, PermissionVerdict, Proof, Scene};
use oarlock_test_cluster::Oarlock;
use std::time::Duration;

const DOORS: [Door; 3] = [Door::Grpc, Door::Ordinary, Door::Json];
const PUT: &str = "oarlock.v1.Kv/Put";
const KEEP_ALIVE: &str = "etcdserverpb.Lease/LeaseKeepAlive";

/// Makes a call that only root may make, and returns the verdicts that the check objects to.
async fn objections(
    scene: &Scene,
    door: Door,
    caller: &Caller,
    called: &str,
    json: &str,
) -> Vec<PermissionVerdict> {
    let wrong = wrong_answers(scene, door, caller, &(called, Entitled, json)).await;
    let mut verdicts: Vec<PermissionVerdict> = wrong.iter().map(|answer| answer.verdict).collect();
    // A call may have several paths in JSON.
    verdicts.dedup();
    verdicts
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silence_is_neither_a_permission_nor_a_refusal() {
    let mut scene = Scene::set(Proof::Token).await;
    let callers = [scene.caller("root").await, scene.caller("app").await];
    scene.cluster.members[0].pause();
    // A paused member never answers, so a longer wait would change nothing.
    scene.answer_timeout = Duration::from_millis(50);

    for door in DOORS {
        for caller in &callers {
            for (called, json) in [(PUT, r#"{"key":"$K"}"#), (KEEP_ALIVE, r#"{"ID":"$S"}"#)] {
                let found = objections(&scene, door, caller, called, json).await;
                assert_eq!(
                    found,
                    [PermissionVerdict::Silent],
                    "{called} by {} through {door:?}",
                    caller.name
                );
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_answer_counts() {
    let scene = Scene::set(Proof::Token).await;
    let member = &scene.cluster.members[0];
    let root = scene.caller("root").await;
    // The check expects a permission for this caller, and the member refuses it.
    let false_root = Caller { name: "root", ..scene.caller("app").await };
    let check = async |door| {
        tokio::join!(
            objections(&scene, door, &root, KEEP_ALIVE, r#"{"ID":"$S"}"#),
            objections(&scene, door, &false_root, PUT, r#"{"key":"$K"}"#),
        )
    };

    member.pause();
    let (found, ()) = tokio::join!(futures::future::join_all(DOORS.map(check)), async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        member.resume();
    });
    assert_eq!(found, DOORS.map(|_| (vec![], vec![PermissionVerdict::Refused])));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unavailable_is_no_permission() {
    let scene = Scene::set(Proof::Token).await;
    let root = scene.caller("root").await;
    Oarlock::new(&scene.cluster.endpoints()).text(&["--user=root:root", "etcd", "freeze", "--oarlock"]);

    for door in DOORS {
        let wrong = wrong_answers(&scene, door, &root, &(PUT, Entitled, r#"{"key":"$K"}"#)).await;
        assert!(
            matches!(&wrong[..], [one] if one.verdict == PermissionVerdict::Failed),
            "{door:?}: {wrong:?}"
        );
        assert!(wrong[0].text.to_lowercase().contains("unavailable"), "{door:?}: {wrong:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unimplemented_is_no_permission() {
    let scene = Scene::set(Proof::Token).await;
    let root = scene.caller("root").await;

    let sorted = ("etcdserverpb.KV/RangeStream", Entitled, r#"{"key":"$K","sort_order":"DESCEND"}"#);
    for door in [Door::Grpc, Door::Ordinary] {
        let wrong = wrong_answers(&scene, door, &root, &sorted).await;
        assert!(
            matches!(&wrong[..], [one] if one.verdict == PermissionVerdict::Failed),
            "{door:?}: {wrong:?}"
        );
        assert!(wrong[0].text.starts_with("Unimplemented"), "{door:?}: {wrong:?}");
    }

    // JSON has neither this method nor these paths.
    for request in [("GET", "/v3/kv/range"), ("POST", "/v3/kv/nothing"), ("POST", "/v1/api/Doctor/Diagnose")]
    {
        let answer = scene.http(&root, request, "{}").await;
        assert_eq!(answer.verdict, PermissionVerdict::Failed, "{request:?}: {answer:?}");
    }
}
