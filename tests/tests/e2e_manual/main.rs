//! Tests of the manual: its commands and examples must work as printed, and its figures must match.

mod examples;
mod figures;
mod monitoring;
mod pages;
mod reference;
