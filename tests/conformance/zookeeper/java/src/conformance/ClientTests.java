package conformance;

import java.util.List;
import org.junit.platform.engine.FilterResult;
import org.junit.platform.engine.TestDescriptor;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.PostDiscoveryFilter;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/**
 * Runs one class of ZooKeeper's own tests. The arguments are its name below org.apache.zookeeper, the word `only` or
 * `except`, and names of methods. Each class needs its own process, because the classes set system properties.
 */
public final class ClientTests implements TestExecutionListener {
    private final String className;

    private ClientTests(String className) {
        this.className = className.substring(className.lastIndexOf('.') + 1);
    }

    public static void main(String[] arguments) {
        System.setOut(System.err);
        System.setProperty("zookeeper.serverCnxnFactory", ExternalServerFactory.class.getName());
        boolean only = arguments[1].equals("only");
        List<String> methods = List.of(arguments).subList(2, arguments.length);
        PostDiscoveryFilter filter = test -> FilterResult.includedIf(methods.contains(methodName(test)) == only);
        var request = LauncherDiscoveryRequestBuilder.request()
                .selectors(DiscoverySelectors.selectClass("org.apache.zookeeper." + arguments[0]))
                .filters(filter)
                .configurationParameter("junit.jupiter.execution.timeout.default", "150 s")
                .build();
        LauncherFactory.create().execute(request, new ClientTests(arguments[0]));
        Runner.finish();
    }

    private static String methodName(TestDescriptor test) {
        return test.getSource().orElse(null) instanceof MethodSource method ? method.getMethodName() : "";
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        // A class, or a method with parameters, is reported only if it fails as a whole.
        if (test.isTest() || result.getStatus() != TestExecutionResult.Status.SUCCESSFUL) {
            // The name ends with the types of the parameters and the number of the case: testSync(boolean)[2].
            String name = test.getLegacyReportingName().replaceAll("\\(.*\\)", "");
            Runner.report(className + "." + name, result.getThrowable().orElse(null));
        }
    }
}
