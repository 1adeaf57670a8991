//! Tests of the command line with real members: its output, the locks that it holds, and the processes that it starts.

mod answers;
mod atomic;
mod bench;
mod doctor;
mod foreign_cluster;
mod groups;
mod health;
mod holds;
mod input;
mod key_files;
mod keys;
mod leaders;
mod locks;
mod monitor;
mod once;
mod once_scheduling;
mod outbox;
mod output;
mod plan;
mod recipes;
mod recovery;
mod render;
mod restore;
mod runbook;
mod settings_file;
mod spellings;
