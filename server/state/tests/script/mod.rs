//! The language of the scripts: words, operations, the world that they change, and the text of its replies.

pub mod auth;
pub mod locks;
pub mod ops;
pub mod pools;
pub mod show;
pub mod sites;
pub mod words;
pub mod world;
