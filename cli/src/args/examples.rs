//! Examples in the help of the verbs. Each can be typed into a shell as it stands, in this order, against an
//! empty cluster: `tests/white_box` runs them all.

use clap::Command;

/// Columns of the narrowest usual terminal, less the indentation. A line that wraps cannot be copied.
#[cfg(test)]
const WIDTH: usize = 78;

/// Maximum number of examples in the help of a group of verbs.
const GROUP_EXAMPLES_MAX: usize = 4;

/// Examples of each verb. The comment `until interrupted` marks a command that does not end by itself, and
/// `exit code N` one that ends with another code than 0.
pub const EXAMPLES: &[(&str, &[&str])] = &[
    (
        "put",
        &[
            "oarlock put /greeting hello",
            "oarlock put /captcha 4711 --ttl 10m       # expires",
            "echo 8 | oarlock put /config/limit -      # from standard input",
        ],
    ),
    ("doctor", &["oarlock doctor", "oarlock doctor --ignore open-access --output json"]),
    ("get", &["oarlock get /greeting", "oarlock get /greeting --long", "oarlock get --prefix /config/"]),
    ("ls", &["oarlock ls /config/", "oarlock ls --count"]),
    ("export", &["oarlock export /config/ >config.json"]),
    (
        "import",
        &[
            "oarlock import config.json --prune --dry-run",
            "oarlock export /config/ | oarlock import - --prefix /copy/",
        ],
    ),
    ("delete", &["oarlock delete /greeting", "oarlock delete --prefix /config/"]),
    ("cas", &["oarlock cas /owner 0 anna         # only if the key does not exist"]),
    ("add", &["oarlock add /visits", "oarlock add /stock -5"]),
    ("txn", &[r#"printf 'count("/seats/") < 3\n\nput /seats/anna yes\n' | oarlock txn"#]),
    (
        "watch",
        &[
            "oarlock watch --prefix /config/   # until interrupted",
            "oarlock watch --prefix / --revision 1 --count 2",
        ],
    ),
    (
        "render",
        &[
            r#"echo 'port = {{ key("/config/port", default=80) }}' > app.conf.j2"#,
            "oarlock render app.conf.j2 --to app.conf --once",
            "oarlock render app.conf.j2 --to app.conf --reload date  # until interrupted",
        ],
    ),
    (
        "history",
        &[
            "oarlock history /visits",
            "oarlock history --prefix /config/ --limit 5",
            "oarlock history --prefix / --deleted --since '1h ago' --summary",
        ],
    ),
    (
        "restore",
        &[
            "oarlock restore /config/ --at now --dry-run   # or 10:41, or '10m ago'",
            "oarlock restore /greeting --revision 2 --only-deleted --yes",
        ],
    ),
    ("session open", &["oarlock session open >session &"]),
    ("session get", &[r#"oarlock session get "$(cat session)""#]),
    ("session ls", &["oarlock session ls"]),
    ("session close", &[r#"oarlock session close "$(cat session)""#]),
    (
        "ephemeral",
        &[
            "oarlock ephemeral /workers/7 10.0.0.7 -- oarlock ls /workers/",
            "oarlock ephemeral /captain anna --exclusive -- sleep 1",
        ],
    ),
    (
        "lock",
        &[
            "oarlock lock report -- echo 'nobody else does this now'",
            r#"oarlock lock report -- sh -c 'oarlock put /report 1 --guard "$OARLOCK_GUARD"'"#,
            "oarlock lock stock orders --wait 5s -- echo 'both or none'",
        ],
    ),
    ("lock run", &["oarlock lock run ls -- echo 'a lock may be called ls'"]),
    ("lock ls", &["oarlock lock ls"]),
    ("lock why", &["oarlock lock report &", "oarlock lock why report"]),
    ("lock ask", &["oarlock lock ask report --reason 'a release'"]),
    (
        "lock revoke",
        &[
            "claim=$(oarlock lock why report | awk '$1 == \"holds\" {print $2}')",
            r#"oarlock lock revoke report "$claim""#,
        ],
    ),
    (
        "once",
        &[
            r#"oarlock once "report/$(date -u +%F)" -- echo 'one host does this today'"#,
            "oarlock once migration-7 --attempts 1 --keep forever -- echo 'never twice'",
            r#"oarlock once "sync/$(date -u +%FT%R)" --overlap skip --quiet -- echo alone"#,
            "oarlock once --list",
        ],
    ),
    ("semaphore", &["oarlock semaphore uploads 3 -- echo 'one of three at a time'"]),
    (
        "elect run",
        &[
            "oarlock elect run billing 127.0.0.1:8080 -- echo 'this one leads'",
            "oarlock elect run billing 127.0.0.1:8081 --again -- sleep 60 &",
        ],
    ),
    ("elect leader", &["oarlock elect leader billing"]),
    ("elect observe", &["oarlock elect observe billing     # until interrupted"]),
    ("elect ls", &["oarlock elect ls billing"]),
    ("pool create", &["oarlock pool create carts --slots 16", "oarlock pool create tenants"]),
    ("pool policy", &["oarlock pool policy carts --moves-max 4"]),
    ("pool ls", &["oarlock pool ls"]),
    (
        "pool join",
        &[
            "oarlock pool join carts --instance a --address 127.0.0.1:8080 &",
            "oarlock pool join carts --instance b --address 127.0.0.1:8081 -- cat &",
        ],
    ),
    ("pool status", &["oarlock pool status carts", "oarlock pool status carts --shards"]),
    ("pool routes", &["oarlock pool routes carts", "oarlock pool routes carts --key user-7"]),
    ("pool cordon", &["oarlock pool cordon carts a"]),
    ("pool activate", &["oarlock pool activate carts a"]),
    ("pool pin", &["oarlock pool pin carts 3 a", "oarlock pool pin carts 3          # anywhere again"]),
    ("pool move", &["oarlock pool move carts 3 b"]),
    ("pool drain", &["oarlock pool drain carts a"]),
    ("pool plan", &["oarlock pool plan carts", "oarlock pool plan carts --join c:2 --leave a"]),
    ("pool explain", &["oarlock pool explain carts 3"]),
    ("pool pause", &["oarlock pool pause carts 10m --reason 'a release'", "oarlock pool pause carts 0s"]),
    ("pool weights", &["oarlock pool weights carts 3=5 4=2"]),
    ("pool force", &["oarlock pool force carts 3"]),
    ("pool add", &["oarlock pool add tenants acme umbrella=3"]),
    ("pool remove", &["oarlock pool remove tenants acme"]),
    ("pool delete", &["oarlock pool delete tenants", "oarlock pool delete carts --force"]),
    (
        "service register",
        &[
            "oarlock service register web 1 --port 8080 -- echo 'found while this runs'",
            "oarlock service register web 2 --port 8081 --check 'command=test -d /' &",
        ],
    ),
    ("service resolve", &["oarlock service resolve web"]),
    ("service ls", &["oarlock service ls"]),
    ("service watch", &["oarlock service watch web         # until interrupted"]),
    (
        "service health",
        &[
            "oarlock service health web 2 draining --reason 'a release'",
            "oarlock service health web 2 passing",
        ],
    ),
    ("service deregister", &["oarlock service deregister web 2"]),
    ("name point", &["oarlock name point orders b       # exit code 3"]),
    ("monitor status", &["oarlock monitor status"]),
    ("name ls", &["oarlock name ls"]),
    (
        "agent",
        &[
            r#"printf '[[service]]\nname="web"\ninstance="3"\naddress="10.0.0.7"\n' >web.toml"#,
            "oarlock agent --config web.toml --dry-run",
            "oarlock agent --config web.toml # until interrupted",
        ],
    ),
    ("atomic init", &[r#"export OARLOCK_RESOURCES="bank=$BANK_URL shop=$SHOP_URL""#, "oarlock atomic init"]),
    ("atomic check", &["oarlock atomic check", "oarlock atomic check --resource bank"]),
    ("atomic ls", &["oarlock atomic ls"]),
    ("atomic show", &["id=$(oarlock atomic ls | awk 'END {print $1}')", r#"oarlock atomic show "$id""#]),
    ("atomic abort", &[r#"oarlock atomic abort "$id""#]),
    ("atomic force", &[r#"oarlock atomic force "$id" --resource shop --commit --reason 'they paid'"#]),
    ("atomic compare", &["oarlock atomic compare"]),
    ("atomic damage", &["oarlock atomic damage", r#"oarlock atomic damage --acknowledge "$id""#]),
    (
        "atomic resolve",
        &["oarlock atomic resolve --once", "oarlock atomic resolve         # until interrupted"],
    ),
    ("atomic confirm-cluster", &["oarlock atomic confirm-cluster"]),
    ("work", &["oarlock work", "oarlock work --state unknown --state set-aside"]),
    (
        "work settle",
        &[
            "oarlock work settle call/bank/keys/order-7 --executed 200   # exit code 3",
            "oarlock work settle call/bank/keys/order-8 --not-executed   # exit code 3",
        ],
    ),
    (
        "work retry",
        &["oarlock work retry request/shop/anna/order-9   # exit code 3", "oarlock work retry --all"],
    ),
    ("work end", &["oarlock work end request/shop/anna/order-9 --error closed   # exit code 3"]),
    ("outbox init", &["oarlock outbox init --resource bank"]),
    ("outbox check", &["oarlock outbox check"]),
    (
        "outbox relay",
        &[
            "oarlock outbox relay --resource bank --to http://127.0.0.1:9100/ --once",
            "oarlock outbox relay --resource bank --to oarlock # until interrupted",
        ],
    ),
    ("outbox ls", &["oarlock outbox ls", "oarlock outbox ls --failing"]),
    ("outbox retry", &["oarlock outbox retry --all"]),
    (
        "outbox discard",
        &[
            "number=$(oarlock outbox ls --aside | awk 'END {print $2}')",
            r#"oarlock outbox discard --resource bank "$number""#,
        ],
    ),
    (
        "journal status",
        &[
            r#"printf '[[resource]]\nname="bank"\nurl="%s"\n[journal]\n' "$BANK_URL" >j.toml"#,
            "oarlock agent --config j.toml &",
            "oarlock journal status --config j.toml",
            "kill $!",
        ],
    ),
    ("journal check", &["oarlock journal check --config j.toml --all"]),
    ("journal reconcile", &["oarlock journal reconcile --config j.toml --since '1h ago'"]),
    (
        "shim",
        &["oarlock shim --name bank --listen 127.0.0.1:0 \\
    --backend http://127.0.0.1:9000 # until interrupted"],
    ),
    ("shim unknown", &["oarlock shim unknown", "oarlock shim unknown bank --clear all"]),
    ("shim settle", &["oarlock shim settle bank keys/order-7 --not-executed # exit code 3"]),
    ("queue put", &["oarlock queue put /mails 'to anna'", "oarlock queue put /mails 'to otto' --priority 1"]),
    ("queue ls", &["oarlock queue ls /mails"]),
    ("queue stats", &["oarlock queue stats /mails"]),
    (
        "queue run",
        &[
            "oarlock queue run /mails -- cat   # the item is the standard input",
            "oarlock queue run /mails --attempts 1 -- false # exit code 1",
        ],
    ),
    (
        "queue revive",
        &[
            "item=$(oarlock queue ls /mails --dead | awk 'END {print $1}')",
            r#"oarlock queue revive /mails "$item""#,
        ],
    ),
    (
        "queue discard",
        &[
            "oarlock queue run /mails --attempts 1 -- false # exit code 1",
            "item=$(oarlock queue ls /mails --dead | awk 'END {print $1}')",
            r#"oarlock queue discard /mails "$item""#,
        ],
    ),
    ("barrier raise", &["oarlock barrier raise /upgrade --reason 'a release'"]),
    ("barrier lift", &["oarlock barrier lift /upgrade"]),
    ("barrier wait", &["oarlock barrier wait /upgrade --for 10s"]),
    (
        "barrier enter",
        &[
            "oarlock barrier enter /begin --size 2 -- echo one &",
            "oarlock barrier enter /begin --size 2 -- echo two",
        ],
    ),
    ("barrier ls", &["oarlock barrier enter /dinner --size 5 &", "oarlock barrier ls /dinner"]),
    (
        "barrier leave",
        &[
            "session=$(oarlock barrier ls /dinner | awk 'END {print $1}')",
            r#"oarlock barrier leave /dinner "$session""#,
        ],
    ),
    ("status", &["oarlock status", "oarlock status --watch            # until interrupted"]),
    ("member ls", &["oarlock member ls"]),
    (
        "member add",
        &[
            "oarlock member add n4 --peer-urls http://127.0.0.1:42380",
            "oarlock member add n5 --peer-urls http://127.0.0.1:42381 --learner",
        ],
    ),
    ("member update", &["oarlock member update n4 --peer-urls http://127.0.0.1:52380"]),
    ("member overrule", &["oarlock member overrule --data-dir n1.oarlock"]),
    ("member promote", &["oarlock member promote n4"]),
    ("member remove", &["oarlock member remove n4"]),
    ("member invite", &["oarlock member invite n4 --peer-urls http://127.0.0.1:42380 >n4.join"]),
    ("member replace", &["oarlock member replace n5 >n5.join"]),
    ("member invitations", &["oarlock member invitations"]),
    ("member uninvite", &["oarlock member uninvite n4"]),
    ("site status", &["oarlock site status"]),
    ("site resume", &["oarlock site resume"]),
    ("site rename", &["oarlock site rename main a"]),
    ("site switchover", &["oarlock site switchover b         # exit code 5"]),
    (
        "site failover",
        &[
            "oarlock site failover b           # exit code 5",
            "oarlock site failover b --members b1 --pause 30s --yes   # exit code 5",
        ],
    ),
    ("site return", &["oarlock site return b             # exit code 5"]),
    ("site forget", &["oarlock site forget b             # exit code 5"]),
    (
        "site lost",
        &[
            "oarlock site lost a1/member-of-* a2/member-of-*       # exit code 2",
            "oarlock site lost a1 a2 --after-revision 1204290      # exit code 2",
        ],
    ),
    (
        "runbook run",
        &[
            r#"printf '[[step]]\nrun = "echo hello"\n' >drill.toml"#,
            "oarlock runbook run drill.toml --dry-run",
            "oarlock runbook run drill.toml",
        ],
    ),
    ("runbook status", &["oarlock runbook status", "oarlock runbook status drill"]),
    ("upgrade", &["oarlock upgrade"]),
    ("upgrade hold", &["oarlock upgrade hold"]),
    ("upgrade resume", &["oarlock upgrade resume"]),
    ("auth add-role", &["oarlock auth add-role ci"]),
    (
        "auth grant",
        &[
            "oarlock auth grant ci readwrite /ci/ --prefix",
            "oarlock auth grant ci readwrite deploy --kind lock",
        ],
    ),
    (
        "auth add",
        &[
            "openssl rand -hex 16 >root.password",
            "oarlock auth add root --role root --new-password-file root.password",
            "oarlock auth add runner --role ci --no-password",
        ],
    ),
    ("auth users", &["oarlock auth users"]),
    ("auth roles", &["oarlock auth roles"]),
    (
        "auth explain",
        &["oarlock auth explain runner /ci/1", "oarlock auth explain runner deploy --kind lock"],
    ),
    ("auth revoke", &["oarlock auth revoke ci deploy --kind lock"]),
    ("auth grant-role", &["oarlock auth grant-role runner auditor"]),
    ("auth revoke-role", &["oarlock auth revoke-role runner auditor"]),
    (
        "auth password",
        &[
            "openssl rand -hex 16 >root.password",
            "oarlock auth password root --new-password-file root.password",
        ],
    ),
    ("auth remove", &["oarlock auth remove runner --dry-run", "oarlock auth remove runner"]),
    ("auth remove-role", &["oarlock auth remove-role ci"]),
    ("auth rotate", &["oarlock auth rotate"]),
    ("auth token", &["oarlock auth token --user root --password-file root.password"]),
    ("auth enable", &["oarlock auth enable"]),
    ("auth status", &["oarlock auth status"]),
    ("auth disable", &["oarlock auth disable --user root --password-file root.password"]),
    (
        "quota set",
        &[
            "oarlock quota set prefix /app/ --keys 10000 --bytes 64MiB",
            "oarlock quota set znodes /solr --keys 100000 --bytes 256MiB",
            "oarlock quota set user app --sessions 100",
        ],
    ),
    ("quota ls", &["oarlock quota ls"]),
    ("quota remove", &["oarlock quota remove prefix /app/"]),
    ("certs make", &["oarlock certs make certs --member n1=10.0.0.1,n1.example --user app"]),
    ("certs show", &["oarlock certs show certs"]),
    ("certs revoke", &["oarlock certs revoke certs --user app"]),
    (
        "plan",
        &["oarlock plan prod --user me --config-file prod.toml \\
    --member n1=10.0.0.1 --member n2=10.0.0.2 --member n3=10.0.0.3"],
    ),
    ("move-leader", &["oarlock move-leader               # to the most up-to-date member"]),
    ("compact", &["oarlock compact"]),
    ("snapshot save", &["oarlock snapshot save backup.oar", "oarlock snapshot save - | gzip >backup.oar.gz"]),
    (
        "snapshot check",
        &["oarlock snapshot check backup.oar", "gunzip <backup.oar.gz | oarlock snapshot check -"],
    ),
    ("etcd import", &["oarlock etcd import etcd.db --dry-run", "oarlock etcd import etcd.db --to moved.oar"]),
    ("etcd verify", &["oarlock etcd verify etcd.db", "oarlock etcd verify --etcd-endpoints e1:2379"]),
    ("etcd export", &["oarlock etcd export back.oar --to etcd.db"]),
    ("etcd follow", &["oarlock etcd follow --etcd-endpoints e1:2379,e2:2379 --to moved.oar"]),
    ("etcd switch", &["oarlock etcd switch --etcd-endpoints e1:2379,e2:2379 --stop-etcd ./stop"]),
    ("etcd cancel", &["oarlock etcd cancel --etcd-endpoints e1:2379,e2:2379"]),
    ("etcd freeze", &["oarlock etcd freeze --etcd-endpoints e1:2379", "oarlock etcd freeze --oarlock"]),
    (
        "zookeeper import",
        &[
            "oarlock zookeeper import zk1 zk2 zk3 --to moved.oar",
            "oarlock zookeeper import zk1 --to test.oar --zoo-cfg zoo.cfg --settings-to new",
        ],
    ),
    ("zookeeper verify", &["oarlock zookeeper verify zk1 zk2 zk3 --server 127.0.0.1:2181"]),
    ("zookeeper freeze", &["oarlock zookeeper freeze", "oarlock zookeeper freeze --undo"]),
    ("zookeeper export", &["oarlock zookeeper export back.oar --to zk-back"]),
    ("znode ls", &["oarlock znode ls / --recursive"]),
    ("znode get", &["oarlock znode get /zookeeper --long"]),
    ("znode history", &["oarlock znode history / --deleted --since '1h ago'"]),
    ("znode export", &["oarlock znode export / >znodes.json"]),
    ("znode restore", &["oarlock znode restore / --file znodes.json --dry-run"]),
    ("archive run", &["oarlock archive run --to archive --keep 30d &"]),
    ("archive status", &["oarlock archive status archive"]),
    ("archive check", &["oarlock archive check archive --deep"]),
    (
        "snapshot restore",
        &[
            "oarlock snapshot restore archive --at '5s ago' --data-dir earlier --name n1 \\
    --initial-cluster n1=http://127.0.0.1:2380",
            "oarlock snapshot restore backup.oar --data-dir restored --name n1 \\
    --initial-cluster n1=http://127.0.0.1:2380",
        ],
    ),
    ("snapshot salvage", &["oarlock snapshot salvage n1.oarlock --before-index 4711"]),
    (
        "bench",
        &[
            "oarlock bench put --seconds 1",
            "oarlock bench mixed --seconds 1 --warm-up 0 --output json >mixed.json",
            "oarlock bench plot mixed.json",
        ],
    ),
    ("dev", &["oarlock dev --nodes 1 --port 0    # until interrupted"]),
    ("version", &["oarlock version"]),
    ("completions", &["source <(oarlock completions bash)"]),
];

/// Adds the examples to the help of all verbs.
pub fn add_to(command: Command) -> Command {
    command.mut_subcommands(|verb| {
        let name = verb.get_name().to_owned();
        with_examples(verb, &name)
    })
}

/// The examples in the help of a verb. A group of verbs without its own shows the first example of its first verbs,
/// and a verb without its own shows those of its group.
fn examples_of(words: &str) -> Vec<&'static str> {
    let own = |words: &str| EXAMPLES.iter().find(|(verb, _)| *verb == words).map(|(_, all)| all.to_vec());
    let inherited = || own(words.rsplit_once(' ')?.0);
    own(words).or_else(inherited).unwrap_or_else(|| {
        let group = format!("{words} ");
        let below = EXAMPLES.iter().filter(|(verb, _)| verb.starts_with(&group));
        // Examples with variables or helper programs need the lines around them.
        let stands_alone = |example: &&str| example.starts_with("oarlock ") && !example.contains('$');
        let first = below.filter_map(|(_, all)| all.first().copied());
        first.filter(stands_alone).take(GROUP_EXAMPLES_MAX).collect()
    })
}

fn with_examples(command: Command, words: &str) -> Command {
    let command = command.mut_subcommands(|verb| {
        let words = format!("{words} {}", verb.get_name());
        with_examples(verb, &words)
    });
    super::help::with_ending(command, words, &examples_of(words))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_verb_and_every_group_shows_an_example() {
        let command = crate::args::command();
        let mut left: Vec<&Command> = command.get_subcommands().collect();
        while let Some(verb) = left.pop() {
            let help = verb.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains("Examples:") && help.contains("oarlock "), "{}: {help}", verb.get_name());
            left.extend(verb.get_subcommands());
        }
    }

    #[test]
    fn every_example_is_shown_on_lines_that_do_not_wrap() {
        let command = crate::args::command();
        for (verb, examples) in EXAMPLES {
            let of = verb.split(' ').try_fold(&command, |command, word| command.find_subcommand(word));
            let help = of.unwrap_or_else(|| panic!("no verb {verb}")).get_after_long_help();
            let help = help.expect("it has examples").to_string();
            for line in examples.iter().flat_map(|example| example.lines()) {
                assert!(help.contains(line) && line.chars().count() <= WIDTH, "{line}");
            }
        }
    }
}
