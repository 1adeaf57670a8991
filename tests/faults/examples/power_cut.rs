//! Runs a command with a disk whose power it can cut: `power_cut DIR COMMAND [ARGUMENT...]`. `bench/archive` uses it.
//!
//! The command runs in private namespaces, in which the disk is mounted at `DIR/disk`. It gets `DIR` in the variable
//! `POWER_CUT_DIR`. Each connection to the socket `DIR/power` cuts the power, and is answered with the numbers of lost
//! bytes and names. The command must first kill all processes that use the disk.

use oarlock_faults::disk::{Durable, MountedDisk, Survival};
use oarlock_faults::net::enter_private;
use std::error::Error;
use std::io::{ErrorKind, Write};
use std::os::unix::net::UnixListener;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;

fn main() -> Result<ExitCode, Box<dyn Error>> {
    let mut arguments = std::env::args_os().skip(1);
    let (Some(directory), Some(program)) = (arguments.next().map(PathBuf::from), arguments.next()) else {
        return Err("usage: power_cut DIR COMMAND [ARGUMENT...]".into());
    };
    let (store, mount_point) = (directory.join("store"), directory.join("disk"));
    let disk = MountedDisk::mount(enter_private()?, &store, &mount_point, Durable::WithJournal, 1)?;
    let listener = UnixListener::bind(directory.join("power"))?;
    listener.set_nonblocking(true)?;
    let mut child = Command::new(program).args(arguments).env("POWER_CUT_DIR", &directory).spawn()?;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(if status.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        match listener.accept() {
            Ok((mut caller, _)) => {
                let survival =
                    if rand::random() { Survival::Nothing } else { Survival::Prefix { piece: 512 } };
                match disk.cut_power(survival, &mut rand::rng()) {
                    Ok(loss) => writeln!(caller, "{} {}", loss.bytes, loss.names)?,
                    Err(error) => eprintln!("{error}"),
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                std::thread::sleep(Duration::from_millis(20))
            }
            Err(error) => return Err(error.into()),
        }
    }
}
