//! Parses the arguments of `service register` into a record and its checks.

use crate::args::{CheckTlsArgs, RegisterArgs};
use crate::error::CommandError;
use oarlock_client::registry::{Check, Instance};
use std::collections::BTreeMap;

/// The record that the arguments describe. Its address is empty without `--address`.
pub(super) fn record(args: &RegisterArgs) -> Result<Instance, CommandError> {
    let metadata = args.meta.iter().map(|word| pair(word)).collect::<Result<BTreeMap<_, _>, _>>()?;
    Ok(Instance {
        zone: args.zone.clone(),
        weight: args.weight,
        tags: args.tag.clone(),
        metadata,
        ..Instance::new(args.address.clone().unwrap_or_default(), args.port)
    })
}

fn pair(word: &str) -> Result<(String, String), CommandError> {
    let bad = || CommandError::Usage(format!("{word:?} is not of the form KEY=VALUE"));
    let (key, value) = word.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or_else(bad)?;
    Ok((key.to_owned(), value.to_owned()))
}

/// Health checks that the arguments describe.
pub(super) fn checks(args: &RegisterArgs) -> Result<Vec<Check>, CommandError> {
    if args.tls != CheckTlsArgs::default() && !args.check.iter().any(|word| is_secure(word)) {
        let why = "--check-cacert and the like are for checks over TLS, such as --check http=https://127.0.0.1:8443/";
        return Err(CommandError::Usage(why.into()));
    }
    args.check.iter().map(|word| check(args, word)).collect()
}

/// True if `KIND=TARGET` has an `https://` URL as its target.
fn is_secure(word: &str) -> bool {
    let (kind, target) = word.split_once('=').unwrap_or_default();
    matches!(kind, "http" | "actuator" | "grpc") && target.to_ascii_lowercase().starts_with("https://")
}

/// Parses `KIND=TARGET`, and applies the timing from the arguments.
fn check(args: &RegisterArgs, word: &str) -> Result<Check, CommandError> {
    let kinds = "http=URL, actuator=URL, tcp=HOST:PORT, grpc=URL, ttl=TIME or command=WORDS";
    let bad = |why: &str| CommandError::Usage(format!("check {word:?} {why}; there are {kinds}"));
    let (kind, target) = word.split_once('=').ok_or_else(|| bad("is not of the form KIND=TARGET"))?;
    let check = match kind {
        "http" => Check::http(target),
        "actuator" => Check::actuator(target),
        "tcp" => Check::tcp(target),
        "grpc" => Check::grpc(target),
        "command" => Check::command(["sh", "-c", target]),
        "ttl" => {
            let time = crate::text::time(target);
            Check::ttl(time.map_err(|error| bad(&format!("has an invalid time ({error})")))?)
        }
        _ => return Err(bad("is of no known kind")),
    };
    let check = args.timing.apply_to(check);
    // TLS settings apply only to https:// URLs. Other checks may stand beside these.
    if is_secure(word) { args.tls.apply_to(check) } else { Ok(check) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::args::{Arguments, ServiceVerb, Verb};
    use clap::Parser;
    use std::time::Duration;

    fn parsed(words: &[&str]) -> RegisterArgs {
        let words = ["oarlock", "service", "register", "web", "7"].iter().chain(words);
        match Arguments::try_parse_from(words).expect("well-formed").verb {
            Verb::Service(ServiceVerb::Register(args)) => args,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn flags_become_a_record() {
        let args = parsed(&["--address", "10.0.0.7", "--port", "80", "--zone", "a", "--meta", "k=v=w"]);
        let record = record(&args).expect("well-formed");
        assert_eq!((record.authority().as_str(), record.zone.as_str()), ("10.0.0.7:80", "a"));
        assert_eq!(record.metadata["k"], "v=w");
        assert!(matches!(super::record(&parsed(&["--meta", "k"])), Err(CommandError::Usage(_))));
    }

    #[test]
    fn checks_are_named_by_their_kind() {
        let args = parsed(&["--check-every", "2s", "--check-failures", "5"]);
        let expected = Check::http("http://x/y=z").every(Duration::from_secs(2)).failures(5);
        assert_eq!(check(&args, "http=http://x/y=z").expect("well-formed"), expected);
        let args = parsed(&["--check-cacert", "ca.crt", "--check-server-name", "web"]);
        let secure = Check::http("https://x/").authorities("ca.crt").server_name("web");
        assert_eq!(check(&args, "http=https://x/").expect("well-formed"), secure);
        assert_eq!(check(&args, "http=http://x/").expect("well-formed"), Check::http("http://x/"));
        let unused = checks(&parsed(&["--check-cacert", "ca.crt", "--check", "http=http://x/"]));
        assert!(
            matches!(&unused, Err(CommandError::Usage(why)) if why.contains("--check-cacert")),
            "{unused:?}"
        );
        assert!(check(&args, "ttl=10s").is_ok() && check(&args, "command=exit 0").is_ok());
        for bad in ["http", "udp=x", "ttl=soon"] {
            let error = check(&args, bad).expect_err(bad);
            assert!(matches!(&error, CommandError::Usage(why) if why.contains(bad)), "{error}");
        }
    }
}
