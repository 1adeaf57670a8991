"""Imports, signals, forks and exits, each in a process of its own."""

import textwrap

from .support import TIMEOUT, ClientTest, endpoint, run_python

PRELUDE = f"""
import atexit, os, signal, sys, threading, time
import oarlock
url, name = sys.argv[1:]
client = oarlock.Client(url, timeout={TIMEOUT}, session_timeout={10 * TIMEOUT})
"""


class ProcessTest(ClientTest):
    def assert_prints(self, expected: str, program: str) -> None:
        # With a host name, the client resolves it in a thread.
        result = run_python(PRELUDE + textwrap.dedent(program), endpoint().replace("127.0.0.1", "localhost"), self.name)
        self.assertEqual((result.returncode, result.stdout.split()), (0, expected.split()), result.stderr)
        self.assertNotIn("Traceback", result.stderr)

    def assert_lock_is_free(self) -> None:
        self.client.lock(self.name, wait=TIMEOUT).release()

    def test_import_is_quick_and_starts_nothing(self) -> None:
        program = """
            import sys, threading, time
            began = time.process_time()
            import oarlock
            print(time.process_time() - began)
            oarlock.Client("127.0.0.1:1")
            assert threading.active_count() == 1 and not {"asyncio", "ssl"} & sys.modules.keys()
            oarlock.aio.Client
        """
        # The first run compiles the modules, and other programs can slow down any run. So the best one counts.
        seconds: list[float] = []
        while len(seconds) < 20 and min(seconds, default=1) >= 0.2:
            result = run_python(program)
            self.assertEqual(result.stderr, "")
            seconds.append(float(result.stdout))
        self.assertLess(min(seconds), 0.2)

    def test_keyboard_interrupt_ends_a_wait_and_leaves_the_queue(self) -> None:
        program = """
            signal.signal(signal.SIGALRM, signal.default_int_handler)
            held = client.lock(name)
            watch = client.watch(name)
            for wait in (lambda: client.lock(name), lambda: next(watch)):
                try:
                    signal.setitimer(signal.ITIMER_REAL, 0.3)
                    wait()
                except KeyboardInterrupt:
                    print("interrupted")
            held.release()
            with client.lock(name):
                print(client.put(name, "") == next(watch)[0].revision)
        """
        self.assert_prints("interrupted interrupted True", program)

    def test_signal_handler_may_close_the_client_while_its_thread_holds_the_mutex(self) -> None:
        program = """
            signal.signal(signal.SIGALRM, lambda *_: client.close())
            lock = client.lock(name)
            with client._core.runtime().mutex:
                signal.raise_signal(signal.SIGALRM)
            print(lock.cause)
        """
        self.assert_prints("closed", program)
        self.assert_lock_is_free()

    def test_fork_while_another_thread_holds_the_mutexes(self) -> None:
        program = """
            lock, cache, watch = client.lock(name), client.cache(name), client.watch(name)
            lost, revision = lock.lost, cache.revision
            runtime = client._core.runtime()
            transport = runtime.transport
            holding, forked = threading.Event(), threading.Event()

            def hold_mutexes():
                with runtime.mutex, runtime.background._mutex, transport.connections._mutex, lost._cond:
                    holding.set()
                    forked.wait()

            threading.Thread(target=hold_mutexes).start()
            holding.wait()
            if os.fork() == 0:
                print(lost.is_set(), lock.cause, lock.release())
                with client.lock(name + "/child"):
                    client.put(name, "child")
                print(cache.wait_for_change(revision), cache[name].text, next(watch)[0].text, flush=True)
                sys.exit()
            forked.set()
            os.wait()
            print(lock.cause, client.check_token(lock), next(watch)[0].text)
        """
        self.assert_prints("True forked False True child child None True child", program)

    def test_exit_waits_for_nothing(self) -> None:
        program = """
            def generator():
                with client.lock(name):
                    yield

            suspended = generator()
            next(suspended)
            threading.Thread(target=client.lock, args=[name], daemon=True).start()
            client.create_pool(name, 2)
            kept = client.cache(name), client.watch(name), client.join_pool(name, "a", lambda _: time.sleep(1000))
        """
        self.assert_prints("", program)

    def test_atexit_function_may_release_and_close(self) -> None:
        program = """
            client.lock(name)
            other = client.lock(name + "/other")
            atexit.register(client.close)
            atexit.register(lambda: print(other.release()))
        """
        self.assert_prints("True", program)
        self.assert_lock_is_free()

    def test_timeout_error_of_a_signal_handler_reaches_the_program(self) -> None:
        program = """
            def ring(*_):
                raise TimeoutError("alarm")

            signal.signal(signal.SIGALRM, ring)
            watch = client.watch(name)
            try:
                signal.setitimer(signal.ITIMER_REAL, 0.1)
                next(watch)
            except TimeoutError as error:
                print(error)
        """
        self.assert_prints("alarm", program)

    def test_watches_leave_descriptors_for_locks(self) -> None:
        program = """
            import resource
            resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
            client = oarlock.Client(url, timeout=60, session_timeout=600, discover=False)
            watches = []

            def open_watches():
                while True:
                    watches.append(client.watch(name))

            threading.Thread(target=open_watches, daemon=True).start()
            while "open files" not in client._core.transport().last_failure:
                time.sleep(0.01)
            print(client.lock(name).release())
        """
        self.assert_prints("True", program)

    def test_keep_alives_need_no_new_descriptor(self) -> None:
        program = """
            import resource
            client = oarlock.Client(url, timeout=60, session_timeout=600, discover=False)
            client.lock(name)
            runtime = client._core.runtime()
            # Watches take over all idle connections.
            watches = [client.watch(name) for _ in range(8)]
            resource.setrlimit(resource.RLIMIT_NOFILE, (3, 3))
            choice = runtime.transport.keep_alive_choice()
            print(runtime.session()._send_keep_alive(oarlock._concurrency.now(), choice), flush=True)
            os._exit(0)
        """
        self.assert_prints("True", program)

    def test_clock_without_boot_time_is_not_the_one_that_stops_during_sleep(self) -> None:
        program = """
            import time
            del time.CLOCK_BOOTTIME
            time.monotonic = lambda: 0.0
            from oarlock._concurrency import now
            assert now() > 0
        """
        self.assertEqual(run_python(program).stderr, "")

    def test_first_read_of_a_forked_process_is_current(self) -> None:
        program = """
            client.put(name, "on")
            client.create_pool(name, 1)
            cache, resolver, routes = client.cache(name), client.resolve("forked"), client.routes(name)
            if os.fork() == 0:
                working = threading.Event()
                client.put(name, "off")
                client.register("forked", "new", "192.0.2.1", 80)
                client.join_pool(name, "a", lambda shard: (working.set(), shard.stop.wait()))
                working.wait()
                print(cache[name].text, len(resolver.instances()), routes.owner(0) is not None)
                sys.exit()
            os.wait()
        """
        self.assert_prints("off 1 True", program)
