//! Figures, goals and failed checks of one measurement, and their place in the page.

use crate::measure::figures::NEVER;
use crate::measure::page::milliseconds;
use std::fmt::{self, Display};
use std::time::Duration;

/// Result of one measurement. It is displayed as a table in Markdown, and a list of the failed checks.
#[derive(Default)]
pub(super) struct SiteFindings {
    rows: Vec<String>,
    failures: Vec<String>,
}

impl SiteFindings {
    /// Adds a figure that has no goal.
    pub(super) fn figure(&mut self, name: &str, value: impl Display) {
        self.rows.push(format!("| {name} | {value} | |"));
    }

    /// Adds a figure with its goal.
    pub(super) fn goal(&mut self, name: &str, value: impl Display, goal: impl Display, is_met: bool) {
        self.rows
            .push(format!("| {name} | {value} | {goal}: {} |", if is_met { "met" } else { "**missed**" }));
    }

    /// Adds a time that should not exceed `limit`.
    pub(super) fn time_goal(&mut self, name: &str, time: Duration, limit: Duration) {
        self.goal(name, time_text(time), time_text(limit), time <= limit);
    }

    /// Adds the number of violations of a promise. The check fails if there is one.
    pub(super) fn check(&mut self, name: &str, violations: &[String]) {
        self.goal(name, violations.len(), 0, violations.is_empty());
        if let Some(first) = violations.first() {
            self.fail(format!("{name}: {}; the first: {first}", violations.len()));
        }
    }

    pub(super) fn fail(&mut self, why: String) {
        self.failures.push(why);
    }

    pub(super) fn has_failed(&self) -> bool {
        !self.failures.is_empty()
    }
}

impl Display for SiteFindings {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "| figure | measured | goal |\n| --- | ---: | --- |")?;
        self.rows.iter().try_for_each(|row| writeln!(out, "{row}"))?;
        self.failures.iter().try_for_each(|why| writeln!(out, "\n**Failed**: {why}"))
    }
}

/// Formats a time with its unit.
pub(super) fn time_text(time: Duration) -> String {
    match time {
        NEVER => "never".into(),
        _ if time < Duration::from_secs(1) => format!("{} ms", milliseconds(time)),
        _ => format!("{:.2} s", time.as_secs_f64()),
    }
}

/// Replaces the text between the comments `<!-- NAME -->` and `<!-- end -->` of a page.
pub(super) fn replace_section(page: &str, name: &str, section: &str) -> Result<String, String> {
    let (begin, end) = (format!("<!-- {name} -->\n"), "<!-- end -->\n");
    let parts = page.split_once(&begin).and_then(|(before, rest)| Some((before, rest.split_once(end)?.1)));
    let (before, after) =
        parts.ok_or_else(|| format!("it has no lines `<!-- {name} -->` and `<!-- end -->`"))?;
    Ok(format!("{before}{begin}{section}\n{end}{after}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missed_goal_is_printed_and_only_a_violation_fails() {
        let mut findings = SiteFindings::default();
        findings.time_goal("lag", Duration::from_secs(2), Duration::from_millis(300));
        findings.check("lost", &[]);
        assert!(
            findings.to_string().contains("| lag | 2.00 s | 300 ms: **missed** |") && !findings.has_failed()
        );
        findings.check("lost", &["/a".into(), "/b".into()]);
        assert!(
            findings.to_string().ends_with("**Failed**: lost: 2; the first: /a\n") && findings.has_failed()
        );
    }

    #[test]
    fn only_the_section_of_the_measurement_is_replaced() {
        let page = |cost: &str| {
            format!("<!-- lag -->\n1\n<!-- end -->\n<!-- cost -->\n{cost}\n<!-- end -->\nrest\n")
        };
        assert_eq!(replace_section(&page("old"), "cost", "new"), Ok(page("new")));
        assert!(replace_section(&page("old"), "split", "new").is_err());
    }
}
