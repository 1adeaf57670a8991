//! Tests of what agents do for disaster recovery: names, checks of dependencies, summaries of sites, and rules.

mod checks;
mod names;
mod rules;
mod support;
