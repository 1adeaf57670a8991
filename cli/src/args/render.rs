//! Flags of `render`.

use clap::Args;
use std::path::PathBuf;

/// Arguments of `render`.
#[derive(Debug, Args)]
pub struct RenderArgs {
    /// The template, in Jinja's syntax. It is read at the start, and again at SIGHUP.
    ///
    /// It can call key("/app/port"), keys("/app/"), service("web"), services(), leader("billing") and env("ZONE"). If
    /// one of them finds nothing and has no argument `default=`, the file stays as it is. The filters json, yaml, shell and nginx
    /// quote a value, and fromjson parses one.
    pub template: PathBuf,
    /// The file to write. With -, print the result once.
    ///
    /// The file is replaced atomically, and only if it differs. It keeps its owner, mode, ACL and extended attributes.
    #[arg(long, value_name = "FILE")]
    pub to: PathBuf,
    /// The file's mode in octal, such as 640. Default: the mode that it has, or else that of the umask.
    #[arg(long, value_parser = file_mode)]
    pub mode: Option<u32>,
    /// Shell command that must accept the new file, whose path is in OARLOCK_NEW_FILE.
    ///
    /// It runs before the file is replaced, for at most a minute.
    #[arg(long, value_name = "CMD")]
    pub check: Option<String>,
    /// Shell command to run after the file was replaced.
    ///
    /// It may take a minute. If it fails, it is run again, also by the next `oarlock render` for this file.
    #[arg(long, value_name = "CMD")]
    pub reload: Option<String>,
    /// Render once and exit, instead of following changes.
    ///
    /// The exit code is 3 if the template misses a key, an instance or a leader, and 4 if the check fails.
    #[arg(long)]
    pub once: bool,
    /// Serve /metrics at HOST:PORT or :PORT. Off by default.
    #[arg(long, value_name = "ADDRESS", value_parser = super::listen, conflicts_with = "once")]
    pub metrics_listen: Option<String>,
}

fn file_mode(word: &str) -> Result<u32, String> {
    // Shorter numbers are probably decimal, or cut off.
    let mode = u32::from_str_radix(word, 8).ok().filter(|mode| word.len() >= 3 && *mode <= 0o7777);
    mode.ok_or_else(|| "write three or four octal digits, such as 640".into())
}
