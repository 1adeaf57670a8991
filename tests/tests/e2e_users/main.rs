//! Tests of authentication, permissions, quotas, and the records of users' actions.

mod auth;
mod certificates;
mod console;
mod denials;
mod history;
mod json;
mod login;
mod registrations;
mod rest;
mod rights;
mod roles;
mod runbook;
mod scene;
mod sites;
mod tenants;
mod tls;
mod tokens;
mod znodes;
mod zookeeper_setup;
