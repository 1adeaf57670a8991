package conformance;

import java.io.BufferedReader;
import java.io.FileDescriptor;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.nio.charset.StandardCharsets;

/** The pipes to suites.py, which collects the results and owns the servers' processes. */
public final class Runner {
    // ZooKeeper's tests replace System.out, and print to it.
    private static final PrintStream OUTPUT =
            new PrintStream(new FileOutputStream(FileDescriptor.out), true, StandardCharsets.UTF_8);
    private static final BufferedReader INPUT = new BufferedReader(new InputStreamReader(System.in));

    private Runner() {}

    /** Reports the result of a check. The failure is null if it passed. */
    static void report(String name, Throwable failure) {
        if (failure == null) {
            OUTPUT.println("ok " + name);
            return;
        }
        System.err.println("Failure of " + name);
        failure.printStackTrace();
        OUTPUT.println("FAIL " + name + ": " + failure.toString().replaceAll("\\s+", " "));
    }

    /** Reports a figure for people to read. */
    static void note(String text) {
        OUTPUT.println("# " + text);
    }

    /** Reports that all checks have run, and ends the process with the threads that they left behind. */
    static void finish() {
        OUTPUT.println("finished");
        Runtime.getRuntime().halt(0);
    }

    /** Sends a command about the servers' processes, and returns the answer when it has been carried out. */
    static synchronized String command(String command) {
        OUTPUT.println("command " + command);
        try {
            String answer = INPUT.readLine();
            if (answer == null) {
                // The runner has ended, and so have the servers.
                Runtime.getRuntime().halt(1);
            }
            return answer;
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }
}
