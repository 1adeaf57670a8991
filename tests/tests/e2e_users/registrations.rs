//! Tests registrations of instances with authentication.

use futures::{StreamExt, future::ready};
use oarlock_client::registry::{Health, Instance, RegistrationState};
use oarlock_client::wire::permission::{Kind, Right};
use oarlock_client::{Client, Credentials, prefix};
use oarlock_test_cluster::{Cluster, PATIENCE};
use tokio::time::timeout;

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
    let earlier = root.registry().register("web", "1", Instance::new("10.0.0.1", 80)).timeout(PATIENCE);
    let _earlier = earlier.start().await.expect("registered");

    let app = client_of(&cluster, "app").await;
    let later = app.registry().register("web", "1", Instance::new("10.0.0.2", 80));
    let later = later.start_in_background().expect("the names are valid");
    // The first state is the initial one. Each further one is the end of an attempt, or a later state if some were
    // skipped.
    let attempts =
        timeout(PATIENCE, later.states().take(3).collect::<Vec<_>>()).await.expect("it tries again");
    let is_pending = |state: &RegistrationState| matches!(state, RegistrationState::Pending { .. });
    assert!(attempts.iter().all(is_pending), "{attempts:?}");

    permit(Right::ReadWrite).await.expect("granted");
    let mut settled = later.states().skip_while(|state| ready(is_pending(state)));
    let settled = timeout(PATIENCE, settled.next()).await.expect("it tries again");
    assert!(matches!(settled, Some(RegistrationState::Registered { .. })), "{settled:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_moves_traffic_between_instances_of_other_users() {
    let cluster = Cluster::start(1, &[]).await;
    let root = client_of(&cluster, "root").await;
    root.add_role("traffic").await.expect("added");
    for keys in ["/oarlock/services/", "/oarlock/names/"] {
        root.grant_permission("traffic", Right::ReadWrite, Kind::Key, prefix(keys)).await.expect("granted");
    }
    for (user, role) in [("root", "root"), ("a", "traffic"), ("b", "traffic"), ("ops", "traffic")] {
        root.add_user(user, Some("secret")).await.expect("added");
        root.grant_role(user, role).await.expect("granted");
    }
    root.enable_auth().await.expect("there is a root");
    let mut registrations = Vec::new();
    for site in ["a", "b"] {
        let registry = client_of(&cluster, site).await.registry();
        let register = registry.register("orders", site, Instance::new("10.0.0.1", 80)).target(site);
        registrations.push(register.timeout(PATIENCE).start().await.expect("registered"));
    }
    let owners = async || -> Vec<u64> {
        let page = root.range(prefix("/oarlock/services/")).await.expect("root may read");
        page.records.iter().map(|record| record.owner).collect()
    };
    let before = owners().await;

    let registry = client_of(&cluster, "ops").await.registry();
    let usable = async || -> Vec<String> {
        registry.name("orders").await.expect("ops may read").usable().map(|one| one.id.clone()).collect()
    };
    for site in ["a", "b"] {
        registry.point("orders", site).send().await.expect("ops may write the records");
        assert_eq!(usable().await, [site]);
    }
    registry.impose("orders", "b", Health::Draining, "maintenance").await.expect("ops may write the record");
    assert_eq!(usable().await, [""; 0]);
    assert_eq!(owners().await, before, "the records must end with their agents");
}
