//! Checks and replaces the rendered file, and reloads the program that uses it.

use super::attributes::{FileAttributes, set_mode};
use crate::args::RenderArgs;
use crate::error::CommandError;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::ffi::OsString;
use std::fs::{self, File, Metadata};
use std::io::{self, ErrorKind, Read, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tempfile::TempPath;
use tokio::process::{Child, Command};

/// Variable in which the check finds the new file.
const NEW_FILE_VARIABLE: &str = "OARLOCK_NEW_FILE";
/// Time after which a check or a reload is killed.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// Largest number of symbolic links that are followed, as in Linux.
const LINKS_MAX: usize = 40;

/// The file that is kept up to date, with its commands.
pub struct TargetFile {
    path: PathBuf,
    check: Option<String>,
    reload: Option<String>,
    /// The mode of `--mode`.
    mode: Option<u32>,
    /// The attributes that the file had when it was last seen. A file that somebody deletes gets them back.
    attributes: Option<FileAttributes>,
}

impl TargetFile {
    /// Checks the arguments.
    pub fn new(args: &RenderArgs) -> Result<Self, CommandError> {
        let path = args.to.display();
        if let Ok(existing) = fs::metadata(&args.to) {
            if !existing.is_file() {
                return Err(CommandError::Usage(format!(
                    "{path} is not a regular file; to print, use --to -"
                )));
            }
            let identity = |file: &Metadata| (file.dev(), file.ino());
            if fs::metadata(&args.template).is_ok_and(|template| identity(&template) == identity(&existing)) {
                return Err(CommandError::Usage(format!("{path} is the template itself")));
            }
        }
        // The systemd unit passes empty commands for those that are not set.
        let check = args.check.clone().filter(|check| !check.is_empty());
        let reload = args.reload.clone().filter(|reload| !reload.is_empty());
        if check.as_ref().is_some_and(|check| !check.contains(NEW_FILE_VARIABLE)) {
            eprintln!(
                "warning: the check runs while {path} is still the old file. It must read \"${NEW_FILE_VARIABLE}\"; \
                 put the command in single quotes"
            );
        }
        // The first rendering may have to wait long for the cluster. It reports a file that cannot be read.
        let attributes = File::open(&args.to).and_then(|file| FileAttributes::of(&file)).ok();
        Ok(Self { path: args.to.clone(), check, reload, mode: args.mode, attributes })
    }

    /// The path as the user gave it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces the file if its content differs and the check passes. Returns whether it did.
    pub async fn replace(&mut self, content: &[u8]) -> Result<bool, CommandError> {
        let path = self.real_path()?;
        if self.inspect(&path, content)? {
            return Ok(false);
        }
        let new = self.write_beside(&path, content)?;
        if let Some(check) = &self.check {
            let checked = run_shell(shell(check).env(NEW_FILE_VARIABLE, &*new)).await;
            checked.map_err(|reason| CommandError::ConditionFailed(format!("the check {reason}")))?;
        }
        if self.reload.is_some() {
            let marker = reload_marker(&path);
            // `create_new` does not follow a link that somebody has put in the marker's place.
            if let Err(error) = File::create_new(&marker)
                && error.kind() != ErrorKind::AlreadyExists
            {
                return Err(CommandError::local("create", &marker, error));
            }
        }
        new.persist(&path).map_err(|failed| match failed.error.kind() {
            ErrorKind::ResourceBusy => {
                CommandError::local("replace", &path, "it is a mount point; mount its directory instead")
            }
            _ => CommandError::local("replace", &path, failed.error),
        })?;
        Ok(true)
    }

    /// Returns true if the file has this content already. Remembers its attributes, and corrects its mode.
    fn inspect(&mut self, path: &Path, content: &[u8]) -> Result<bool, CommandError> {
        let cannot_read = |error: io::Error| CommandError::local("read", path, error);
        let mut file = match File::open(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            opened => opened.map_err(cannot_read)?,
        };
        let mut old = Vec::new();
        file.read_to_end(&mut old).map_err(cannot_read)?;
        let attributes = self.attributes.insert(FileAttributes::of(&file).map_err(cannot_read)?);

        let is_equal = old == content;
        if let Some(mode) = self.mode
            && is_equal
            && mode != attributes.mode
        {
            set_mode(&file, path, mode)?;
        }
        Ok(is_equal)
    }

    /// Writes a temporary file in the directory of `path`, with the attributes of the old file.
    fn write_beside(&self, path: &Path, content: &[u8]) -> Result<TempPath, CommandError> {
        // Checks such as `systemd-analyze verify` choose the format by the extension. Without a check it is left out,
        // because some programs load every file with that extension, even a hidden one.
        let mut suffix = OsString::from(".new");
        if self.check.is_some()
            && let Some(extension) = self.path.extension()
        {
            suffix.push(".");
            suffix.push(extension);
        }

        // Nobody else may open the file before it has its mode, because it may hold secrets.
        let first_mode = if self.attributes.is_some() || self.mode.is_some() { 0o600 } else { 0o666 };
        let create = |path: &Path| File::options().write(true).create_new(true).mode(first_mode).open(path);
        let directory = path.parent().unwrap_or(path);
        let cannot_write = |error: io::Error| CommandError::local("write a file in", directory, error);
        let name = hidden_name(path);
        let created = tempfile::Builder::new().prefix(&name).suffix(&suffix).make_in(directory, create);
        let (mut file, new) = created.map_err(cannot_write)?.into_parts();
        file.write_all(content).map_err(cannot_write)?;

        match (&self.attributes, self.mode) {
            (Some(old), mode) => old.copy_to(&file, path, mode)?,
            (None, Some(mode)) => set_mode(&file, path, mode)?,
            (None, None) => {}
        }
        file.sync_all().map_err(cannot_write)?;
        Ok(new)
    }

    /// Runs the reload command, if it has not succeeded since the file was last replaced.
    pub async fn reload_if_due(&self) -> Result<(), CommandError> {
        let Some(reload) = &self.reload else { return Ok(()) };
        let marker = reload_marker(&self.real_path()?);
        if marker.symlink_metadata().is_err() {
            return Ok(());
        }
        let reloaded = run_shell(&mut shell(reload)).await;
        reloaded.map_err(|reason| CommandError::Local(format!("the reload {reason}")))?;
        fs::remove_file(&marker).map_err(|error| CommandError::local("remove", &marker, error))
    }

    /// Returns the absolute path behind all symbolic links. The file need not exist.
    fn real_path(&self) -> Result<PathBuf, CommandError> {
        let mut path = std::path::absolute(&self.path)
            .map_err(|error| CommandError::local("find", &self.path, error))?;
        for _ in 0..LINKS_MAX {
            let Ok(link) = fs::read_link(&path) else { return Ok(path) };
            path.pop();
            path.push(link);
        }
        Err(CommandError::local("find", &self.path, "its symbolic links form a loop"))
    }
}

/// Returns the name `.NAME.` for files beside the target. Patterns such as `conf.d/*` do not match it.
fn hidden_name(path: &Path) -> OsString {
    let mut name = OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(".");
    name
}

/// Returns the file that exists while a reload is due. Without it, a later process would find the target up to date, and
/// never make up for a reload that has failed.
fn reload_marker(path: &Path) -> PathBuf {
    let mut name = hidden_name(path);
    name.push("reload");
    path.with_file_name(name)
}

/// Prepares a shell command. Its output goes to standard error, because standard output is for results. It has no
/// keeper, unlike a command under a lock, because a server that a reload starts must stay.
fn shell(line: &str) -> Command {
    let mut command = Command::new("sh");
    command.args(["-c", line]).stdin(Stdio::null()).stdout(io::stderr()).process_group(0);
    command
}

/// Runs a command. The error says how it has failed.
async fn run_shell(command: &mut Command) -> Result<(), String> {
    let mut group =
        ShellProcessGroup(command.spawn().map_err(|error| format!("cannot be started: {error}"))?);
    match tokio::time::timeout(COMMAND_TIMEOUT, group.0.wait()).await {
        Ok(Ok(status)) if status.success() => Ok(()),
        Ok(Ok(status)) => Err(format!("has failed ({status})")),
        Ok(Err(error)) => Err(format!("cannot be waited for: {error}")),
        Err(_) => Err(format!("was killed after {COMMAND_TIMEOUT:?}")),
    }
}

/// A shell with its children. They are killed if this is dropped while the shell runs.
struct ShellProcessGroup(Child);

impl Drop for ShellProcessGroup {
    fn drop(&mut self) {
        if let Some(id) = self.0.id() {
            let _ = killpg(Pid::from_raw(id.cast_signed()), Signal::SIGKILL);
        }
    }
}
