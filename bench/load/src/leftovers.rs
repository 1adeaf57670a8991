//! Tells the user which keys a measurement leaves in the cluster. They are not deleted, because later measurements
//! read them, and because the prefix may contain other keys.

use super::BenchVerb;
use super::options::{Api, LoadArgs};
use super::work::Work;

/// Returns the note for a kind of load that writes lasting keys.
pub fn note(kind: &BenchVerb) -> Option<String> {
    let of_load = |load: &LoadArgs| describe(&load.prefix, load.api);
    let if_filled = |load: &LoadArgs| load.fill.then(|| of_load(load));
    match kind {
        BenchVerb::Put(work) => Some(of_load(work.load())),
        BenchVerb::Mixed(work) => Some(of_load(work.load())),
        BenchVerb::Cas(work) => Some(of_load(work.load())),
        BenchVerb::Txn(work) => Some(of_load(work.load())),
        BenchVerb::Fill(work) => Some(of_load(work.load())),
        BenchVerb::Figures(_) => Some(of_load(&LoadArgs::default())),
        BenchVerb::Watchers(args) => Some(describe(&args.prefix, args.api)),
        BenchVerb::Get(work) => if_filled(work.load()),
        BenchVerb::Exists(work) => if_filled(work.load()),
        BenchVerb::Range(work) => if_filled(work.load()),
        BenchVerb::KeepAlive(work) => if_filled(work.load()),
        BenchVerb::Resolve(work) => if_filled(work.load()),
        BenchVerb::Sessions(_) | BenchVerb::Locks(_) | BenchVerb::Queue(_) | BenchVerb::Plot(_) => None,
    }
}

fn describe(prefix: &str, api: Api) -> String {
    let note = format!("The keys that this run wrote below {prefix:?} stay in the cluster.");
    // No command is offered that would delete nearly everything, or that a shell would read differently.
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
    if prefix.trim_matches('/').is_empty() || prefix.starts_with('-') || !prefix.chars().all(is_plain) {
        return note;
    }
    let command = match api {
        Api::Native => format!("oarlock delete --prefix {prefix}"),
        Api::Etcd => format!("etcdctl del --prefix {prefix}"),
        Api::Zookeeper => format!("zkCli.sh deleteall {}", prefix.trim_end_matches('/')),
    };
    format!("{note} To delete all keys with this prefix, type: {command}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{FromArgMatches, Subcommand};

    fn note_of(line: &str) -> Option<String> {
        let command = BenchVerb::augment_subcommands(clap::Command::new("bench").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split(' ')).expect(line);
        note(&BenchVerb::from_arg_matches(&matches).expect(line))
    }

    #[test]
    fn runs_that_write_keys_say_how_to_delete_them() {
        for (line, end) in [
            ("put", "oarlock delete --prefix /bench/"),
            ("get --fill --prefix /x/", "oarlock delete --prefix /x/"),
            ("fill --api etcd", "etcdctl del --prefix /bench/"),
            ("watchers", "--prefix /watched/"),
            ("put --prefix /", "stay in the cluster."),
            ("put --prefix /a;b", "stay in the cluster."),
        ] {
            assert!(note_of(line).is_some_and(|note| note.ends_with(end)), "{line}: {:?}", note_of(line));
        }
        assert_eq!((note_of("get"), note_of("locks")), (None, None));
    }
}
