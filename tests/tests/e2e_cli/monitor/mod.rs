//! Tests of what agents do for disaster recovery: names, checks of dependencies, summaries of sites, and rules.

mod checks;
mod console;
mod following;
mod names;
mod queries;
mod rules;
mod support;
