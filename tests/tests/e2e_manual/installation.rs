//! Follows `docs/install.md` from empty machines to a restore, and checks the result of each step.

mod changes;
mod features;

use oarlock_tests::documentation::page::Page;
use oarlock_tests::installation::{Installation, scratch};
use oarlock_tests::root;
use serde_json::Value;

/// The page that describes the restore of this installation.
pub const RECOVERY_PAGE: &str = "docs/recovery.md";

/// A browser that visits the console through nginx, and keeps its cookies.
const THROUGH_NGINX: &str = "curl --fail-with-body --cacert web/ca.crt --resolve console.example:443:10.0.0.9 \
    -b cookies -c cookies";
/// Pages of the console that show what somebody on call needs.
const CONSOLE_PAGES: [&str; 6] = ["", "keys?prefix=/app/", "locks", "sessions", "pools", "work"];

/// Commands that each user's job needs, and commands that its role must not allow.
const PERMISSIONS: [(&str, &[&str], &[&str]); 5] = [
    (
        "app",
        &[
            "put /app/limit 100",
            "lock /app/report -- true",
            "elect run /app/billing a -- true",
            "pool create /app/carts --slots 4",
            "once app/report/1 -- true",
            "once app/report/2 --overlap wait -- true",
            "once --list app/",
            "service ls",
        ],
        &["put /other 1", "once other/1 -- true", "service register web 2 --port 80 -- true", "compact"],
    ),
    ("agent", &["service register web 1 --port 80 -- true"], &["get /app/limit"]),
    ("archiver", &["snapshot save backup.oar"], &["put /app/limit 1", "compact"]),
    ("ops", &["member invitations", "lock ls", "upgrade resume"], &["get /app/limit", "auth add-role x"]),
    ("anna", &["ls /", "session ls", "service ls", "work"], &["put /app/limit 1"]),
];

fn check_permissions(installation: &mut Installation) {
    assert_eq!(installation.succeeds("oarlock auth status"), "authentication is on\n");
    for (user, allowed, refused) in PERMISSIONS {
        let oarlock = format!("oarlock --config-file $PLAN/user-{user}.toml");
        for command in allowed {
            let printed = installation.succeeds(&format!("{oarlock} {command}"));
            assert!(!printed.contains("denied"), "{user}: {command}: {printed}");
        }
        for command in refused {
            let result = installation.run(&format!("{oarlock} {command}"));
            assert_eq!(result.code, Some(5), "{user}: {command}: {}", result.printed);
        }
    }
    let member = installation.run("ssh root@10.0.0.1 oarlock get /app/limit");
    assert_eq!(member.code, Some(5), "{}", member.printed);
    // The script changes nothing in a second run.
    let before = installation.succeeds("oarlock auth users; oarlock auth roles");
    installation.succeeds("OARLOCK_ENDPOINTS=10.0.0.4:1 sh prod/roles.sh");
    assert_eq!(installation.succeeds("oarlock auth users; oarlock auth roles"), before);
}

/// Runs the job of the crontab in the guide to cron jobs, with only the variables of that file.
fn check_crontab(installation: &mut Installation) {
    let path = "docs/guides/cron.md";
    let page = Page::parse(path, &std::fs::read_to_string(root().join(path)).expect("it is in the tree"));
    let crontab = &page.blocks.iter().find(|block| block.is("crontab")).expect("the page has one").text;
    let variables: Vec<&str> = crontab.lines().filter(|line| line.starts_with("OARLOCK_")).collect();
    let job = crontab.lines().find_map(|line| line.split_once(" * * * app ")).expect("it has a job").1;
    let job = job.split(" -- ").next().unwrap_or_default().replace("\\%", "%");
    installation.succeeds("mkdir /etc/app; cp prod/ca.crt prod/user-app.* /etc/app/");
    let printed =
        installation.succeeds(&format!("env -i PATH=\"$PATH\" {} {job} -- echo ran", variables.join(" ")));
    assert!(printed.contains("ran\n") && !printed.contains("cannot"), "{printed}");
}

fn check_console(installation: &mut Installation) {
    installation.follow("Open the console");
    let browser = "curl --fail-with-body --cacert prod/ca.crt --cert-type P12 \
        --cert prod/user-me.p12:$(cat prod/user-me.password)";
    let key = "/console/keys?key=/app/limit";
    let page = installation.succeeds(&format!("{browser} 'https://10.0.0.1:2379{key}'"));
    assert!(page.contains("/app/limit") && !page.contains("type=\"password\""), "{page}");
    assert!(page.split("</title>").next().is_some_and(|head| head.contains("prod")), "{page}");

    // The certificate of nginx logs nobody in.
    let visit = |path: &str| format!("{THROUGH_NGINX} -L 'https://console.example{path}'");
    let anonymous = visit(key).replace("--fail-with-body", "");
    installation.wait_for(&anonymous, |page| page.contains("type=\"password\""));
    installation.succeeds(&format!(
        "{THROUGH_NGINX} -H 'Origin: https://console.example' -d user=anna -d password=$(cat prod/user-anna.password) \
         https://console.example/console/login"
    ));
    for path in CONSOLE_PAGES {
        let page = installation.succeeds(&visit(&format!("/console/{path}")));
        assert!(page.contains("anna") && !page.contains("Not permitted"), "{path}: {page}");
    }
}

/// Imports the CA and the user's certificate as the page says, and opens the console in Chromium.
fn check_browser(installation: &mut Installation) {
    if installation.run("type -P chromium && type -P pk12util").printed.lines().count() < 2 {
        return oarlock_skip::skip("chromium", "chromium or libnss3-tools is not installed");
    }
    // The policy answers the question which certificate the browser should show.
    installation.succeeds(
        r#"store=sql:$HOME/.pki/nssdb; mkdir -p ~/.pki/nssdb; certutil -d $store -N --empty-password
        certutil -d $store -A -n prod -t C,, -i prod/ca.crt
        pk12util -d $store -i prod/user-me.p12 -w prod/user-me.password
        mount -t tmpfs policies /etc/chromium; mkdir -p /etc/chromium/policies/managed
        echo '{"AutoSelectCertificateForUrls": ["{\"pattern\": \"https://10.0.0.1:2379\", \"filter\": {}}"]}' \
          >/etc/chromium/policies/managed/oarlock.json"#,
    );
    let page = installation.succeeds(
        "chromium --headless --no-sandbox --disable-gpu --dump-dom 'https://10.0.0.1:2379/console/keys?prefix=/app/'",
    );
    assert!(page.contains("/app/limit"), "{page}");
}

/// Returns the results of a query to Prometheus's API.
fn series(response: &str) -> Vec<Value> {
    let response: Value = serde_json::from_str(response).unwrap_or_default();
    response["data"]["result"].as_array().cloned().unwrap_or_default()
}

fn check_prometheus(installation: &mut Installation) {
    let api = "curl --fail http://10.0.0.9:9090/api/v1";
    let up = installation.wait_for(&format!("{api}/query -d query=up==1"), |up| series(up).len() == 4);
    // The port on the page on monitoring must fit this installation, too.
    let monitoring = std::fs::read_to_string(root().join("docs/monitoring.md")).expect("it is in the tree");
    for member in 1..=3 {
        let target = format!("10.0.0.{member}:2381");
        assert!(up.contains(&target) && monitoring.contains("port 2381"), "{target}: {up}");
    }
    let rules = installation.succeeds(&format!("{api}/rules"));
    assert!(rules.contains("no-majority") && !rules.contains(r#""health":"err""#), "{rules}");
}

fn check_upgrade(installation: &mut Installation) {
    let processes = "for m in 1 2 3; do ssh root@10.0.0.$m cat /run/oarlock.pid; done";
    let before = installation.succeeds(processes);
    installation.succeeds(
        "(until [ -e upgraded ]; do oarlock --config-file prod/user-app.toml --timeout 1m add /app/writes 1 || exit; \
         sleep 0.2; done) >writes 2>&1 & writer=$!",
    );
    installation.follow("Upgrade");
    let written =
        installation.succeeds("touch upgraded; wait $writer || { cat writes; false; }; wc -l <writes");
    assert_eq!(installation.succeeds("oarlock get /app/writes"), written);
    let after = installation.succeeds(processes);
    assert!(before.lines().zip(after.lines()).all(|(old, new)| old != new), "{before}{after}");
}

fn check_restore(installation: &mut Installation) {
    installation.succeeds("oarlock put /app/limit 200");
    let history = "ssh root@10.0.0.9 oarlock history /app/limit --archive /var/lib/oarlock-archive/current";
    installation.wait_for(history, |changes| changes.contains(" 200 "));
    // The archive ends before this change.
    installation.succeeds("ssh root@10.0.0.9 systemctl stop oarlock-archive; oarlock delete --prefix /app/");
    let refused = installation.run("sh prod/restore.sh root@10.0.0.9");
    assert!(refused.code == Some(1) && refused.printed.contains("add: --replace-cluster "), "{refused:?}");

    // The members are lost, and the plan must not found an empty cluster in their place.
    installation.succeeds(
        "for m in 1 2 3; do ssh root@10.0.0.$m 'systemctl stop oarlock; rm -r /etc/oarlock/* /var/lib/oarlock/*'; done",
    );
    let refused = installation.run("sh prod/apply.sh");
    assert_eq!(
        refused.printed.matches("has no data, and its cluster has run before").count(),
        3,
        "{refused:?}"
    );
    installation.follow_page(RECOVERY_PAGE, "Restore the cluster");
    let read = "oarlock --config-file prod/user-app.toml get /app/limit";
    assert_eq!(installation.succeeds(read), "200\n");
    assert_eq!(installation.succeeds("oarlock auth status"), "authentication is on\n");
    // The archiver follows the new cluster.
    installation.succeeds("oarlock put /app/limit 300");
    installation.wait_for(history, |changes| changes.contains(" 300 "));
}

#[test]
#[ignore = "needs user namespaces"]
fn the_manual_leads_from_empty_machines_to_a_restore() {
    let scratch = scratch();
    let Some(mut installation) = Installation::start(scratch.path()) else { return };
    check_permissions(&mut installation);
    check_crontab(&mut installation);
    check_console(&mut installation);
    check_browser(&mut installation);
    check_prometheus(&mut installation);
    features::check_agent(&mut installation);
    features::check_shim(&mut installation);
    features::configure_zookeeper(&mut installation);
    check_upgrade(&mut installation);
    features::check_zookeeper(&mut installation);
    features::check_restart_gate(&mut installation);
    features::check_join(&mut installation);
    check_restore(&mut installation);
}

#[test]
#[ignore = "needs user namespaces"]
fn turning_authentication_on_warns_of_those_who_are_locked_out() {
    let scratch = scratch();
    let Some(mut installation) = Installation::start_cluster(scratch.path()) else { return };
    let refused = installation.run("oarlock auth remove root");
    assert!(refused.code == Some(5) && refused.printed.ends_with("\"root\" must stay\n"), "{refused:?}");
    let printed = installation.succeeds("oarlock auth disable; oarlock auth enable");
    assert!(!printed.contains("warning"), "{printed}");

    installation.succeeds(
        "oarlock auth disable; oarlock auth rm me; oarlock auth rm n1; oarlock auth revoke-role n3 member",
    );
    let printed = installation.succeeds("oarlock auth enable");
    assert!(
        printed.contains("warning: your certificate is for \"me\", and there is no such user"),
        "{printed}"
    );
    assert!(printed.contains("cannot restart n1, n3. "), "{printed}");
}

#[test]
#[ignore = "needs user namespaces"]
fn the_script_for_roles_widens_no_role_or_user_of_somebody_else() {
    let scratch = scratch();
    let Some(mut installation) = Installation::start_cluster(scratch.path()) else { return };
    let rights = "oarlock auth users; oarlock auth roles";
    let planned = installation.succeeds(rights);

    // An interrupted run leaves a role without holders, or a user without roles.
    installation.succeeds(
        "oarlock auth disable; oarlock auth remove-role agent; oarlock auth add-role agent; oarlock auth revoke-role n1 member
        sh prod/roles.sh; oarlock auth grant-role agent agent",
    );
    assert_eq!(installation.succeeds(rights), planned);

    installation.succeeds(
        "oarlock auth remove-role on-call; oarlock auth add-role on-call; oarlock auth grant on-call read /status/ --prefix
        oarlock auth revoke application /app/ --prefix; oarlock auth grant application read /app/ --prefix
        oarlock auth revoke-role me root; oarlock auth grant-role me on-call",
    );
    let imported = installation.succeeds(rights);
    let refused = installation.run("sh prod/roles.sh");
    let named = "\nthe role application\nthe role on-call\nthe user me\n";
    assert!(refused.code == Some(1) && refused.printed.contains(named), "{refused:?}");
    installation.succeeds("sh prod/roles.sh --keep");
    assert_eq!(installation.succeeds(rights), imported);
    installation.succeeds("sh prod/roles.sh --extend; sh prod/roles.sh");
    assert_ne!(installation.succeeds(rights), imported);

    // The plan adopts no other cluster at its addresses.
    let other = "0".repeat(32);
    let printed = installation.succeeds(&format!("echo {other} >prod/lineage.txt; oarlock plan prod 2>&1"));
    assert!(printed.contains("another cluster answers"), "{printed}");
    installation.succeeds(&format!("grep {other} prod/user-app.toml"));
}

#[test]
#[ignore = "needs user namespaces"]
fn a_member_that_is_cut_off_is_not_taken_for_current() {
    let scratch = scratch();
    let Some(mut installation) = Installation::start_cluster(scratch.path()) else { return };
    installation.succeeds("oarlock upgrade hold && oarlock upgrade hold && oarlock barrier raise /app/gate");
    installation.wait_for("oarlock --endpoints https://10.0.0.1:2379 get /app/gate && echo up", |got| {
        got.contains("up")
    });
    // With wrong hardware addresses of its peers, n1 is still there for clients.
    installation.succeeds(
        "for m in 2 3; do ssh root@10.0.0.1 ip neigh replace 10.0.0.$m lladdr 02:00:00:00:00:99 dev eth0 nud permanent; done",
    );
    installation.wait_for("oarlock site status", |status| status.contains("2 of 3"));
    let at_n1 = "oarlock --timeout 30s --endpoints https://10.0.0.1:2379";
    let at_n2 = "oarlock --timeout 30s --endpoints https://10.0.0.2:2379";
    installation.succeeds(&format!("{at_n2} put /app/w earlier && {at_n2} barrier lift /app/gate"));
    installation.succeeds(&format!("{at_n1} barrier wait /app/gate --for 100ms"));

    installation.succeeds(&format!("{at_n2} upgrade resume && {at_n1} upgrade hold"));
    installation.wait_for(&format!("{at_n2} upgrade"), |upgrade| upgrade.contains("\nheld: "));

    installation.succeeds(&format!("{at_n1} watch /app/w --count 1 >watch.log 2>&1 & true"));
    installation.wait_for("cat watch.log", |log| log.contains("watching from"));
    installation.succeeds(&format!("{at_n2} put /app/w later"));
    let log = installation.wait_for("cat watch.log", |log| log.contains("PUT"));
    assert!(log.contains("later"), "{log}");
}

#[test]
#[ignore = "needs user namespaces"]
fn a_watch_says_that_the_majority_is_gone_and_goes_on_afterwards() {
    let scratch = scratch();
    let Some(mut installation) = Installation::start_cluster(scratch.path()) else { return };
    installation.succeeds("oarlock --timeout 5s watch /app/w --count 1 >watch.log 2>&1 & true");
    installation.wait_for("cat watch.log", |log| log.contains("watching from"));
    installation.succeeds("for m in 2 3; do ssh root@10.0.0.$m systemctl stop oarlock; done");
    installation.wait_for("cat watch.log", |log| log.contains("no member reaches a majority"));
    installation.succeeds("for m in 2 3; do ssh root@10.0.0.$m systemctl start --no-block oarlock; done");
    installation.wait_for("oarlock put /app/w back", |_| true);
    installation.wait_for("cat watch.log", |log| log.contains("PUT"));
}
