//! Checks wrong states in clusters with members that do not vote: a learner, or a second site.

use super::{KEY, assert_rebuilt, diverge};
use oarlock_test_cluster::{Cluster, MemberProcess, PATIENCE, TwoSites};
use oarlock_tests::read;

/// Stops all these members, gives them the same wrong state, and starts them again.
async fn restart_diverged(members: &mut [MemberProcess]) {
    for member in members.iter_mut() {
        assert!(member.stop().await, "it stops when asked to");
        diverge(&member.options.data_dir);
    }
    members.iter_mut().for_each(MemberProcess::start);
}

/// Reads from a member until it answers. The first answer must not be from the wrong state.
async fn assert_first_answer_is_right(member: &MemberProcess) {
    let answer = async {
        loop {
            if let Ok(record) = read(member, KEY).await {
                return record;
            }
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    assert_eq!(tokio::time::timeout(PATIENCE, answer).await, Ok(None), "{}", member.last_words());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_never_serves_a_wrong_state_and_replaces_it() {
    let mut cluster = Cluster::start(3, &[]).await;
    let learner = cluster.join_learner("n4").await;
    restart_diverged(&mut cluster.members[learner..]).await;
    assert_first_answer_is_right(&cluster.members[learner]).await;
    assert_rebuilt(&cluster, learner..learner + 1, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_following_site_does_not_outvote_a_smaller_leading_site() {
    let mut sites = TwoSites::start(1, 2, &[]).await;
    restart_diverged(sites.members("b")).await;
    let answers = sites.members("b").iter().map(assert_first_answer_is_right);
    futures::future::join_all(answers).await;
    assert_rebuilt(&sites.cluster, 1..3, None).await;
}

/// No member can know that all voters are wrong alike. So the right state must at least stay on a disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_wrong_leading_site_overrules_the_following_one_which_keeps_its_state_aside() {
    let mut sites = TwoSites::start(3, 1, &[]).await;
    restart_diverged(sites.members("a")).await;
    assert_rebuilt(&sites.cluster, 3..4, Some("stray")).await;
}
