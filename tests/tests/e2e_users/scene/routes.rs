//! Finds the HTTP paths that the server offers. They are read from its source, because a router cannot list its routes.

use oarlock_tests::root;
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Folders whose source has only the ends of the paths, each with the common prefix of these paths.
const NESTED: [(&str, &str); 1] = [("/discovery/", "/v1/services")];
/// Source file with the table of gRPC calls that are also available in JSON, and the prefix of their paths.
const GATEWAY: (&str, &str) = ("etcd/gateway.rs", "/v3");

/// Returns the paths of all routes, except for those of gRPC calls in JSON. Variable parts are names in braces.
pub fn routes() -> Vec<String> {
    let mut routes = Vec::new();
    for (file, text) in sources() {
        let prefix = NESTED.iter().find(|(folder, _)| file.contains(folder)).map_or("", |(_, prefix)| prefix);
        // Paths that the server composes at run time belong to calls in JSON.
        let given = text.split(".route(").skip(1).filter_map(|rest| rest.trim_start().strip_prefix('"'));
        let given = given.filter_map(|rest| rest.split('"').next());
        for path in given {
            // A path with a version is not nested.
            let prefix = if path.starts_with("/v1/") { "" } else { prefix };
            routes.push(format!("{prefix}{}", path.trim_end_matches('/')));
        }
    }
    routes
}

/// Returns whether `path` matches a route.
pub fn leads_to(path: &str, route: &str) -> bool {
    let (path, route): (Vec<_>, Vec<_>) = (path.split('/').collect(), route.split('/').collect());
    let fits = |(part, name): (&&str, &&str)| part == name || name.starts_with('{');
    path.len() == route.len() && path.iter().zip(&route).all(fits)
}

/// Returns the JSON paths of the gRPC calls that have any, by service and method.
pub fn gateway_paths() -> BTreeMap<(String, String), Vec<String>> {
    let (file, prefix) = GATEWAY;
    let (_, text) =
        sources().into_iter().find(|(name, _)| name.ends_with(file)).expect("the gateway's source");
    let constants: BTreeMap<&str, &str> = (text.lines())
        .filter_map(|line| line.strip_prefix("const ")?.split_once(": &str = "))
        .map(|(name, value)| (name, value.trim_matches(['"', ';'])))
        .collect();
    let mut paths = BTreeMap::<_, Vec<String>>::new();
    for line in text.lines() {
        // A row has the form `("/kv/range", KV, "Range"),`.
        let row = line.trim().strip_prefix('(').and_then(|line| line.strip_suffix("),")).unwrap_or_default();
        if let [path, service, method] = row.split(", ").collect::<Vec<_>>()[..] {
            let value =
                |word: &str| constants.get(word).copied().unwrap_or(word).trim_matches('"').to_owned();
            let path = format!("{prefix}{}", value(path));
            paths.entry((value(service), value(method))).or_default().push(path);
        }
    }
    assert!(paths.len() > 40, "the gateway's table was not read: {paths:?}");
    paths
}

/// Returns the names and the contents of the server's source files.
fn sources() -> Vec<(String, String)> {
    let mut sources = Vec::new();
    collect(&root().join("server"), &mut sources);
    sources
}

fn collect(folder: &Path, sources: &mut Vec<(String, String)>) {
    for entry in fs::read_dir(folder).expect("the server's source is there").flatten() {
        let path = entry.path();
        if path.is_dir() && !path.ends_with("tests") {
            collect(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") && !path.ends_with("tests.rs") {
            let text = fs::read_to_string(&path).expect("a source is text");
            sources.push((path.display().to_string(), text));
        }
    }
}
