//! Tests registrations of instances whose user lacks a permission for a while.

use futures::{StreamExt, future::ready};
use oarlock_client::registry::{Instance, RegistrationState};
use oarlock_client::wire::permission::{Kind, Right};
use oarlock_client::{Client, Credentials, prefix};
use oarlock_test_cluster::Cluster;
use std::time::Duration;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(60);

async fn client_of(cluster: &Cluster, user: &str) -> Client {
    let builder = Client::builder().credentials(Credentials::password(user, "secret"));
    builder.connect(cluster.endpoints()).await.expect("it serves")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_registration_takes_over_from_an_earlier_process_after_its_first_writes_were_refused() {
    let cluster = Cluster::start(1, &[]).await;
    let root = client_of(&cluster, "root").await;
    for name in ["root", "app"] {
        root.add_user(name, Some("secret")).await.expect("added");
    }
    root.add_role("app").await.expect("added");
    root.grant_role("root", "root").await.expect("granted");
    root.grant_role("app", "app").await.expect("granted");
    let permit = |right| root.grant_permission("app", right, Kind::Key, prefix("/oarlock/services/web/"));
    permit(Right::Read).await.expect("granted");
    root.enable_auth().await.expect("there is a root");
    let earlier = root.registry().register("web", "1", Instance::new("10.0.0.1", 80)).timeout(TIMEOUT);
    let _earlier = earlier.start().await.expect("registered");

    let app = client_of(&cluster, "app").await;
    let later = app.registry().register("web", "1", Instance::new("10.0.0.2", 80));
    let later = later.start_in_background().expect("the names are valid");
    // The first state is the initial one. Each further one is the end of an attempt, or a later state if some were
    // skipped.
    let attempts =
        timeout(TIMEOUT, later.states().take(3).collect::<Vec<_>>()).await.expect("it tries again");
    let is_pending = |state: &RegistrationState| matches!(state, RegistrationState::Pending { .. });
    assert!(attempts.iter().all(is_pending), "{attempts:?}");

    permit(Right::ReadWrite).await.expect("granted");
    let mut settled = later.states().skip_while(|state| ready(is_pending(state)));
    let settled = timeout(TIMEOUT, settled.next()).await.expect("it tries again");
    assert!(matches!(settled, Some(RegistrationState::Registered { .. })), "{settled:?}");
}
