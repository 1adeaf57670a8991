"""The process that does a job's work. It notes in the file `notes` what happens to it.

It shares the lock of the file `working` for as long as it lives, and works until the file `finish` exists.
"""

import fcntl
import os
import signal
import sys

STOP_SIGNALS = {signal.SIGHUP, signal.SIGINT, signal.SIGQUIT, signal.SIGTERM}
SIGNALS = STOP_SIGNALS | {signal.SIGUSR1}
EXIT_CODE = 3


def note(text: str) -> None:
    with open("notes", "a") as notes:
        notes.write(text + "\n")


def next_signal() -> int | None:
    """Waits a moment for a signal, and notes it."""
    received = signal.sigtimedwait(SIGNALS, 0.1)
    # A wait that Ctrl-Z has interrupted may return without a signal's number.
    if received is None or received.si_signo not in SIGNALS:
        return None
    note(signal.Signals(received.si_signo).name)
    return received.si_signo


def clean_up() -> None:
    """Cleans up with a child, as a shell's trap does. A closed terminal sends SIGHUP twice, which the child survives."""
    child = os.posix_spawn("/bin/sleep", ["sleep", "0.5"], {}, setsigmask=[signal.SIGHUP, signal.SIGUSR1])
    while (ended := os.waitpid(child, os.WNOHANG))[0] == 0:
        next_signal()
    note("cleaned" if ended[1] == 0 else "cut off")


def main() -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, SIGNALS)
    # The handlers never run. They show the wrapper that this program catches the signals.
    for number in SIGNALS:
        signal.signal(number, lambda *_: None)
    fcntl.flock(os.open("working", os.O_RDONLY), fcntl.LOCK_SH)
    if "reads" in sys.argv:
        with open("/dev/tty") as terminal:
            note("reading")
            terminal.readline()
    note(f"started {os.getpid()}")

    while not os.path.exists("finish"):
        received = next_signal()
        if received in STOP_SIGNALS and "stubborn" not in sys.argv:
            clean_up()
            signal.signal(received, signal.SIG_DFL)
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [received])
            signal.raise_signal(received)
    note("finishing")
    clean_up()
    sys.exit(EXIT_CODE)


if __name__ == "__main__":
    main()
