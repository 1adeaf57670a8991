//! Tests of the manual: its commands and examples must work as printed, and its figures must match.

mod commands;
mod examples;
mod figures;
mod from_etcd;
mod installation;
mod monitoring;
mod packages;
mod pages;
mod reference;
mod sizes;
mod sql;
mod tables;
