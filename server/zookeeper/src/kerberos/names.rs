//! Turns the principal of a client into its name in access lists, with ZooKeeper's rules (`auth_to_local`).
//!
//! A rule is `DEFAULT`, which accepts the local realm, or `RULE:[COUNT:FORMAT](FILTER)s/FROM/TO/g`. The latter applies to
//! principals with that many components. In its format, `$0` is the realm, and `$1` and `$2` are the components. The filter
//! and the substitution are optional.

use oarlock_base::config::KerberosSettings;
use regex_lite::Regex;

/// Java's names of the POSIX classes, as in `\p{Lower}`. Like those of `regex_lite`, they have only ASCII characters.
const POSIX_CLASSES: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl",
    "XDigit", "Space",
];

/// The rules for names.
#[derive(Debug)]
pub(crate) struct PrincipalNames {
    rules: Vec<NameRule>,
    local_realm: String,
    removes_host: bool,
    removes_realm: bool,
}

#[derive(Debug)]
enum NameRule {
    Default,
    Custom {
        components: usize,
        format: String,
        filter: Option<Regex>,
        substitution: Option<NameSubstitution>,
    },
}

#[derive(Debug)]
struct NameSubstitution {
    from: Regex,
    to: String,
    is_global: bool,
}

impl PrincipalNames {
    /// Reads the rules. The error quotes the rule that is wrong.
    pub(crate) fn new(settings: &KerberosSettings, local_realm: &str) -> Result<Self, String> {
        let rules = parse_rules(&settings.rules)?;
        let KerberosSettings { removes_host, removes_realm, .. } = *settings;
        Ok(Self { rules, local_realm: local_realm.to_owned(), removes_host, removes_realm })
    }

    /// Returns the name of a principal; `None` unless that is `user@REALM` or `service/host@REALM`.
    pub(crate) fn name_of(&self, principal: &str) -> Option<String> {
        let (components, realm) = principal.split_once('@')?;
        let parts: Vec<&str> = std::iter::once(realm).chain(components.split('/')).collect();
        // With an escaped separator, the parts would not be those that the KDC has checked.
        if parts.len() > 3 || realm.contains(['/', '@']) || principal.contains('\\') {
            return None;
        }

        // A principal without a rule keeps its realm, or another realm's user could pass for a local one.
        let short = self.rules.iter().find_map(|rule| rule.apply(&parts, &self.local_realm));
        let Some(mut name) = short.filter(|name| !name.contains(['/', '@'])) else {
            return Some(principal.to_owned());
        };
        if let (Some(host), false) = (parts.get(2), self.removes_host) {
            name += &format!("/{host}");
        }
        if !self.removes_realm {
            name += &format!("@{realm}");
        }
        Some(name)
    }
}

impl NameRule {
    /// Returns the short name for a realm and its components, if the rule applies to them.
    fn apply(&self, parts: &[&str], local_realm: &str) -> Option<String> {
        let Self::Custom { components, format, filter, substitution } = self else {
            return (parts[0] == local_realm).then(|| parts[1].to_owned());
        };
        if parts.len() - 1 != *components {
            return None;
        }
        let text = expand(format, |number| parts.get(number).copied())?;
        if filter.as_ref().is_some_and(|filter| !filter.is_match(&text)) {
            return None;
        }

        let Some(NameSubstitution { from, to, is_global }) = substitution else { return Some(text) };
        let replacement = |groups: &regex_lite::Captures<'_>| {
            expand(to, |number| Some(groups.get(number).map_or("", |group| group.as_str())))
                .unwrap_or_default()
        };
        Some(from.replacen(&text, usize::from(!is_global), replacement).into_owned())
    }
}

/// Replaces `$0` to `$9`. Returns `None` if one has no value.
fn expand<'a>(template: &str, value: impl Fn(usize) -> Option<&'a str>) -> Option<String> {
    let mut text = String::new();
    let mut characters = template.chars();
    while let Some(character) = characters.next() {
        match character {
            '$' => text += value(characters.next()?.to_digit(10)? as usize)?,
            '\\' => text.push(characters.next()?),
            other => text.push(other),
        }
    }
    Some(text)
}

/// Checks that a member can use these rules of `auth_to_local`.
///
/// # Errors
/// The reason, with the rule that is wrong.
pub fn check_name_rules(text: &str) -> Result<(), String> {
    parse_rules(text).map(drop)
}

fn parse_rules(text: &str) -> Result<Vec<NameRule>, String> {
    let mut rules = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (rule, after) = parse_rule(rest).map_err(|what| format!("{what} at {rest:?}"))?;
        rules.push(rule);
        rest = after.trim_start();
    }
    Ok(rules)
}

/// Rewrites the quotes `\Q…\E` and the POSIX classes of a Java pattern in the syntax of `regex_lite`.
fn translate_pattern(java: &str) -> String {
    let mut pattern = String::new();
    let mut is_in_class = false;
    let mut rest = java;
    while let Some(character) = rest.chars().next() {
        let posix_class = rest.strip_prefix(r"\p{").and_then(|inside| inside.split_once('}'));
        if let Some(inside) = rest.strip_prefix(r"\Q") {
            // Without `\E`, the quote lasts to the end.
            let (quoted, after) = inside.split_once(r"\E").unwrap_or((inside, ""));
            pattern += &regex_lite::escape(quoted);
            rest = after;
        } else if let Some((name, after)) = posix_class.filter(|(name, _)| POSIX_CLASSES.contains(name)) {
            let class = format!("[:{}:]", name.to_lowercase());
            pattern += &if is_in_class { class } else { format!("[{class}]") };
            rest = after;
        } else {
            // An escaped character stays with its backslash, so that it neither begins a quote nor ends a class.
            let count = if character == '\\' { 2 } else { 1 };
            let length = rest.chars().take(count).map(char::len_utf8).sum();
            is_in_class = character == '[' || is_in_class && character != ']';
            pattern += &rest[..length];
            rest = &rest[length..];
        }
    }
    pattern
}

/// Reads the first rule of a text, and returns it with the rest.
fn parse_rule(text: &str) -> Result<(NameRule, &str), String> {
    const SYNTAX: &str = "expected DEFAULT or RULE:[COUNT:FORMAT](FILTER)s/FROM/TO/";
    let pattern = |text: &str| Regex::new(text).map_err(|error| error.to_string());
    let check = |template: &str, highest: usize| {
        expand(template, |number| (number <= highest).then_some(""))
            .ok_or(format!("expected $0 to ${highest}"))
    };
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((NameRule::Default, rest));
    }

    let (head, mut rest) = text.strip_prefix("RULE:[").and_then(|text| text.split_once(']')).ok_or(SYNTAX)?;
    let (components, format) = head.split_once(':').ok_or(SYNTAX)?;
    let components = components.parse().map_err(|_| SYNTAX)?;
    check(format, components)?;

    let mut filter = None;
    if let Some(inside) = rest.strip_prefix('(') {
        let (text, after) = inside.split_once(')').ok_or(SYNTAX)?;
        filter = Some(pattern(&format!("^(?:{})$", translate_pattern(text)))?);
        rest = after;
    }

    let mut substitution = None;
    if let Some(inside) = rest.strip_prefix("s/") {
        let (from, inside) = inside.split_once('/').ok_or(SYNTAX)?;
        let (to, flags) = inside.split_once('/').ok_or(SYNTAX)?;
        let from = pattern(&translate_pattern(from))?;
        check(to, from.captures_len() - 1)?;
        substitution = Some(NameSubstitution { from, to: to.to_owned(), is_global: flags.starts_with('g') });
        rest = flags.strip_prefix('g').unwrap_or(flags);
    }
    Ok((NameRule::Custom { components, format: format.to_owned(), filter, substitution }, rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn names(rules: &str, removed: &str) -> Result<PrincipalNames, String> {
        let settings = KerberosSettings {
            rules: rules.to_owned(),
            removes_host: removed.contains("host"),
            removes_realm: removed.contains("realm"),
            ..KerberosSettings::default()
        };
        PrincipalNames::new(&settings, "HOME")
    }

    #[test]
    fn only_a_rule_shortens_a_principal() {
        let custom = "RULE:[2:$1@$0](rs@AWAY)s/.*/hbase/ RULE:[1:$1@$0](.*@AWAY)s/(.*)@.*/$1_away/DEFAULT";
        let quoted = r"RULE:[1:$1@$0](.*@\QAWAY.TEST\E$)s/@\QAWAY.TEST\E$//";
        let classes = r"RULE:[1:$1](\p{Lower}[\p{Digit}_]+\Q.)s/\p{Punct}//g";
        for (rules, removed, principal, name) in [
            (quoted, "realm", "ann@AWAY.TEST", Some("ann")),
            (quoted, "realm", "ann@AWAY-TEST", Some("ann@AWAY-TEST")),
            (classes, "realm", "a1_2.@AWAY", Some("a12")),
            (classes, "realm", "A1_2.@AWAY", Some("A1_2.@AWAY")),
            (classes, "realm", "a1_2x@AWAY", Some("a1_2x@AWAY")),
            ("DEFAULT", "", "kafka/h@HOME", Some("kafka/h@HOME")),
            ("DEFAULT", "host", "kafka/h@HOME", Some("kafka@HOME")),
            ("DEFAULT", "realm", "kafka/h@HOME", Some("kafka/h")),
            ("DEFAULT", "host,realm", "kafka/h@HOME", Some("kafka")),
            ("DEFAULT", "host,realm", "kafka/h@AWAY", Some("kafka/h@AWAY")),
            ("DEFAULT", "host,realm", r"kafka\@HOME@AWAY", None),
            ("DEFAULT", "host,realm", "a/b/c@HOME", None),
            (custom, "host,realm", "rs/h@AWAY", Some("hbase")),
            (custom, "host,realm", "rs/h@AWAY2", Some("rs/h@AWAY2")),
            (custom, "host,realm", "ann@AWAY", Some("ann_away")),
            (custom, "host,realm", "ann@HOME", Some("ann")),
            ("RULE:[1:$1]s/n/m/g", "realm", "ann@HOME", Some("amm")),
            ("RULE:[1:$1@$0] DEFAULT", "realm", "ann@HOME", Some("ann@HOME")),
        ] {
            assert_eq!(
                names(rules, removed).unwrap().name_of(principal).as_deref(),
                name,
                "{rules} {principal}"
            );
        }
        for wrong in ["default", "RULE:[1:$2]", "RULE:[1:$1](", "RULE:[1:$1]s/a/$1/", "RULE:[1:$1]s/[/b/"] {
            assert!(names(wrong, "").unwrap_err().contains(wrong), "{wrong}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(71), ..ProptestConfig::default() })]

        #[test]
        fn without_removal_every_name_has_the_realm_of_its_principal(
            rules in r"(DEFAULT|RULE:\[[12]:(\$[0-2]|[a@é]){0,3}\](\([a.*@]{0,3}\))?(s/[a.*(é)]{0,3}/(\$[01]|[a\\é]){0,2}/g?)?){1,2}",
            user in "[aé/]{1,4}",
        ) {
            let name = names(&rules, "host").ok().and_then(|names| names.name_of(&format!("{user}@AWAY")));
            prop_assert!(name.is_none_or(|name| name.ends_with("@AWAY") && name.matches('@').count() == 1));
        }
    }
}
