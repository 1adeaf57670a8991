//! Single renderings: data, quoting, failures, and the file.

use super::RenderFixture;
use oarlock_tests::installation::{Installation, scratch};
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::process::Command;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn templates_get_keys_instances_and_leaders_as_text() {
    let fixture = RenderFixture::start(1).await;
    keys_and_leaders(&fixture).await;
    instances(&fixture).await;
    habits_from_consul_and_jinja(&fixture).await;
    quoting(&fixture).await;
    encodings(&fixture);
}

async fn keys_and_leaders(fixture: &RenderFixture) {
    fixture.put("/app/b", "{{ 1 + 1 }} <&>").await;
    fixture.put("/app/a", r#"{"port": 80}"#).await;
    let session = fixture.client.session().open().await.expect("a session");
    let _leadership = session.election("billing").campaign("127.0.0.7:80").await.expect("it is vacant");
    let template = r#"{% for name, value in keys("/app/") | items %}
{{ name }}={{ value }}
{% endfor %}
{{ (key("/app/a") | fromjson).port }} {{ key("/none", default=5) }} {{ leader("billing") }}
{{ leader("other", default=none) is none }} {{ "false" | bool }} {{ "On" | bool }} {{ none }}
"#;
    assert_eq!(
        fixture.rendered(template),
        "a={\"port\": 80}\nb={{ 1 + 1 }} <&>\n80 5 127.0.0.7:80\ntrue false true null\n"
    );
}

async fn instances(fixture: &RenderFixture) {
    for (name, record) in [
        ("b", r#"{"address":"::1","port":2,"health":"warning"}"#),
        ("a", r#"{"address":"127.0.0.1","port":1}"#),
        ("sick", r#"{"address":"127.0.0.1","port":3,"health":"critical"}"#),
        ("spare", r#"{"address":"127.0.0.1","port":4,"weight":0}"#),
        ("text", r#"{"address":"x; } server { listen 1","port":5}"#),
        ("empty", r#"{"address":"","port":6}"#),
        ("any", r#"{"address":"0.0.0.0","port":7}"#),
        ("portless", r#"{"address":"127.0.0.1"}"#),
        ("cut", r#"{"addr"#),
        ("a;b", r#"{"address":"127.0.0.1","port":8}"#),
    ] {
        fixture.put(&format!("/oarlock/services/web/{name}"), record).await;
    }
    let output =
        fixture.once(r#"{% for i in service("web") %}{{ i.name }}={{ i.endpoint }} {% endfor %}"#, &[]);
    assert_eq!(fixture.read("out"), "a=127.0.0.1:1 b=[::1]:2 ", "{output:?}");
    for name in ["text", "empty", "any", "portless", "cut", "a;b"] {
        assert!(output.err.contains(&format!("web/{name} is left out")), "{name}: {output:?}");
    }
    assert_eq!(
        fixture.rendered(r#"{% for i in service("db", default=[]) %}{% else %}down{% endfor %}"#),
        "down"
    );
}

async fn habits_from_consul_and_jinja(fixture: &RenderFixture) {
    for (key, value) in [("/env/", ""), ("/env/A", "x, y"), ("/env/sub/", ""), ("/empty/", ""), ("/n", "9\n")]
    {
        fixture.put(key, value).await;
    }
    fixture.put("/oarlock/services/api/a", r#"{"address":"127.0.0.1","port":1}"#).await;
    fixture
        .put("/oarlock/services/api/b", r#"{"address":"127.0.0.1","port":2,"tags":["v2"],"weight":0}"#)
        .await;
    for (template, expected) in [
        ("{% for name, value in keys('/env/').items() %}{{ name }}={{ value }};{% endfor %}", "A=x, y;"),
        ("{{ keys('/empty/') | length }}", "0"),
        ("{% set env = keys('/env/') %}{{ env.keys() | first }} {{ env.values() | first }}", "A x, y"),
        (
            "{% set env = keys('/env/') %}{{ env.get('A') }} {{ env.get('B', 1) }} {{ env.get('B') }}",
            "x, y 1 null",
        ),
        (
            "{{ '+'.join(key('/env/A').split(', ')).upper() }} {{ key('/n').strip().startswith('9') }}",
            "X+Y true",
        ),
        ("{{ '/a/'.lstrip('/') }} {{ '/a/'.rstrip('/') }} {{ 'ab'.endswith('a') }}", "a/ /a false"),
        ("{{ key('/n') | int > 100 }} {{ key('/n') | float }} {{ 'x' | int(default=3) }}", "false 9.0 3"),
        (
            "{% for name, all in services() | items %}{{ name }}={{ all | length }} {% endfor %}",
            "api=1 web=2 ",
        ),
        ("{{ services(tag='v2') | join }} {{ service('api', tag='v2')[0].name }}", "api b"),
        ("{{ env('OARLOCK_CONFIG') }} {{ env('NOT_SET', default='-') }}", "/dev/null -"),
    ] {
        assert_eq!(fixture.rendered(template), expected, "{template}");
    }
    let compared = fixture.once("{{ key('/n') | int > 1 }}\n{{ key('/n') > 100 }}", &[]).err;
    assert!(compared.contains("line 2: a text is compared") && !compared.contains("line 1"), "{compared}");
}

async fn quoting(fixture: &RenderFixture) {
    let value = "it's \"a\" \\ `b`; }\n# ü\u{85}";
    fixture.put("/odd", value).await;
    let json = fixture.rendered(r#"{{ key("/odd") | json }}"#);
    assert_eq!(serde_json::from_str::<String>(&json).expect("JSON"), value);
    let yaml = fixture.rendered(r#"{{ key("/odd") | yaml }}"#);
    assert!(!yaml.contains(['\n', '\u{85}']), "{yaml}");
    assert_eq!(serde_json::from_str::<String>(&yaml).expect("JSON"), value);
    let script = fixture.rendered(r#"printf %s {{ (key("/odd") ~ "$HOME") | shell }}"#);
    let printed = Command::new("sh").args(["-c", &script]).output().expect("sh runs");
    assert_eq!(String::from_utf8_lossy(&printed.stdout), format!("{value}$HOME"));
    assert_eq!(
        fixture.rendered(r#"{{ key("/odd") | nginx }}"#),
        "\"it's \\\"a\\\" \\\\ `b`; }\\n# ü\u{85}\""
    );
}

fn encodings(fixture: &RenderFixture) {
    let windows = "\u{feff}{% if true %}\r\nü\r\n{% endif %}\r\n";
    assert_eq!(fixture.rendered(windows), "ü\n");
    assert_eq!(
        fixture.rendered(windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()),
        "ü\n"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes long"]
async fn a_failure_leaves_the_file_and_says_why() {
    let mut fixture = RenderFixture::start(1).await;
    fixture.put("/binary", [0xff]).await;
    fixture.write("out", "good");
    for (template, code, cause) in [
        ("\n{{ key('/none') }}", 3, "template, line 2: the key \"/none\" does not exist"),
        ("{{ keys('/none/') }}", 3, "no key begins with"),
        ("{% for i in service('web') %}{% endfor %}", 3, "no healthy instance"),
        ("{{ leader('billing') }}", 3, "nobody leads"),
        ("{{ service('Web', default=[]) }}", 2, "cannot be a service"),
        ("{{ key('/binary') }}", 2, "/binary is not UTF-8"),
        ("{{ service('web', tag='v2') }}", 3, "with the tag \"v2\""),
        ("{{ service('web', tag=typo, default=[]) }}", 2, "needs a tag"),
        ("{{ services() }}", 3, "no service has"),
        ("{{ env('NOT_SET') }}", 3, "is not set"),
        ("{{ typo | int }}", 2, "undefined"),
        ("{{ typo }}", 2, "undefined"),
        ("{{ typo | json }}", 2, "undefined"),
        ("{{ typo | shell }}", 2, "undefined"),
        ("{{ '$host' | nginx }}", 2, "reads as a variable"),
        ("{{ range service \"web\" }}", 2, "not Go's"),
        ("{%\u{a0}if true %}{% endif %}", 2, "no-break space"),
        ("", 2, "is empty"),
        ("{% for a in range(99999) %}{% for b in range(99999) %}{% endfor %}{% endfor %}", 2, "steps"),
    ] {
        let output = fixture.once(template, &[]);
        assert!(output.code == code && output.err.contains(cause), "{template}: {output:?}");
        assert_eq!(fixture.read("out"), "good", "{template}");
    }
    fixture.cluster.members[0].kill();
    assert_eq!(fixture.once("{{ key('/a', default=1) }}", &["--timeout", "1s"]).code, 6);
    assert_eq!(fixture.read("out"), "good");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_file_is_replaced_only_if_it_differs_and_the_check_passes() {
    let fixture = RenderFixture::start(1).await;
    fixture.write("real", "old");
    std::fs::set_permissions(fixture.path("real"), Permissions::from_mode(0o640)).expect("it is ours");
    symlink("real", fixture.path("out")).expect("a link");
    let metadata = || fixture.path("real").metadata().expect("it is there");
    let old_inode = metadata().ino();
    let flags =
        ["--check", r#"grep -q good "$OARLOCK_NEW_FILE""#, "--reload", "cat out >>reloads; test -e up"];

    assert_eq!(fixture.once("bad", &flags).code, 4);
    assert_eq!(fixture.read("real") + &fixture.read("reloads"), "old");

    let failed = fixture.once("good", &flags);
    assert!(failed.code == 1 && failed.err.contains("the reload has failed"), "{failed:?}");
    assert_eq!(fixture.read("real"), "good");
    assert_eq!(metadata().mode() & 0o777, 0o640);
    let new_inode = metadata().ino();
    assert!(fixture.path("out").is_symlink() && new_inode != old_inode);

    // The next run makes up for the reload, and the one after it has nothing to do.
    fixture.write("up", "");
    for _ in 0..2 {
        assert_eq!(fixture.once("good", &flags).out, "out is up to date\n");
        assert_eq!(fixture.read("reloads"), "goodgood");
    }
    assert_eq!(metadata().ino(), new_inode);
    let files = std::fs::read_dir(fixture.directory.path()).expect("a directory");
    assert_eq!(files.count(), ["template", "out", "real", "reloads", "up"].len(), "nothing is left behind");
    assert!(fixture.once("good", &["--check", "true"]).err.contains("still the old file"));
}

#[test]
#[ignore = "needs user namespaces"]
fn permission_to_read_is_enough_on_the_recommended_installation() {
    let scratch = scratch();
    let Some(mut installation) = Installation::start_cluster(scratch.path()) else { return };
    installation.succeeds(
        r#"oarlock auth add-role reader
        oarlock auth grant reader read /app/port --kind key
        oarlock auth grant reader read web --kind service
        oarlock auth grant reader read billing --kind election
        echo a-long-password >reader.password
        oarlock auth add reader --role reader --new-password-file reader.password
        oarlock put /app/port 80
        oarlock put /oarlock/services/web/a '{"address":"127.0.0.7","port":81}'
        echo '{{ key("/app/port") }} {{ service("web")[0].port }} {{ leader("billing", default="-") }}' >allowed
        echo '{{ key("/secret", default="") }}' >refused"#,
    );
    let render = "oarlock --user reader --password-file reader.password render --once --to out";
    installation.succeeds(&format!("{render} allowed"));
    assert_eq!(installation.succeeds("cat out").trim(), "80 81 -");
    installation.succeeds(&format!("oarlock elect run billing n1 -- {render} allowed"));
    assert_eq!(installation.run(&format!("{render} refused")).code, Some(5));
    assert_eq!(installation.succeeds("cat out").trim(), "80 81 n1");
}
