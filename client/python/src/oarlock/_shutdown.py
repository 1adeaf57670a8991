"""The graceful shutdown: refuses new work, asks running work to stop, and closes the client when that has ended."""

import _thread
import os
import threading

from ._concurrency import Outcome, is_in_signal_handler, logger, now
from ._errors import Invalid
from ._runtime import Core, Runtime
from ._wire import seconds

# Below the 30 s after which Kubernetes kills a pod.
SHUTDOWN_TIMEOUT = 25.0


def begin_shutdown(core: Core, timeout: float, caller: object) -> Outcome[bool]:
    """Begins the shutdown, unless it is under way. Returns the outcome for which this thread or task should wait."""
    deadline = now() + seconds("timeout", timeout)
    started = Outcome[bool]()
    outcome = core.shutdowns.setdefault(os.getpid(), started)
    try:
        runtime = core.runtime()
    except Invalid:
        # The client is closed, or a test has no cluster for it.
        core.close()
        started.finish(True)
        return outcome

    if outcome is started:
        runtime.stopping.set()
        try:
            # The program's exit waits for this thread.
            steps = threading.Thread(
                target=started.run, args=[lambda: _run(core, runtime, deadline)], name="oarlock-shutdown", daemon=False
            )
            if threading.get_ident.__module__.startswith("gevent") and is_in_signal_handler():
                # The handler may run in gevent's hub, which cannot wait for the start of a thread.
                _thread.start_new_thread(steps.start, ())
            else:
                steps.start()
        except RuntimeError:
            # The interpreter is exiting, and starts no more threads.
            started.run(lambda: _run(core, runtime, deadline))

    # Work cannot wait for its own end, and a signal handler may have interrupted work.
    if not outcome.is_set and (runtime.is_working(caller) or is_in_signal_handler()):
        unfinished = Outcome[bool]()
        unfinished.finish(False)
        return unfinished
    return outcome


def _run(core: Core, runtime: Runtime, deadline: float) -> bool:
    try:
        runtime.stop_work(deadline)
        has_work_ended = _wait_for_work(runtime, deadline)
        if has_work_ended:
            _wait_for_cleanups(runtime, deadline)
    finally:
        closer = core.close()

    if not has_work_ended:
        # Closing the session would hand its locks and shards to others at once.
        logger.warning("work is still running at the end of shutdown, so the session is left to expire")
    elif closer:
        closer.run(max(deadline - now(), 0), threading.get_ident())
    return has_work_ended


def _wait_for_work(runtime: Runtime, deadline: float) -> bool:
    # Running work may take further locks, so the list is read again.
    while unfinished := runtime.unfinished_work():
        if not all(ended.wait(deadline - now()) for ended in unfinished):
            return False
    return True


def _wait_for_cleanups(runtime: Runtime, deadline: float) -> None:
    """Lets members leave their pools, and workers return items. An outage must not use up the whole timeout."""
    deadline = min(deadline, now() + min(runtime.session_valid_for(), runtime.settings.timeout))
    for ended in runtime.cleanups.copy():
        ended.wait(deadline - now())
