package oarlock.junit;

import java.util.ArrayDeque;
import java.util.Deque;
import java.util.function.Supplier;
import oarlock.Oarlock;
import org.junit.jupiter.api.extension.AfterAllCallback;
import org.junit.jupiter.api.extension.AfterEachCallback;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;

/**
 * Starts an empty {@link TestCluster} for each test class: {@code @ExtendWith(OarlockExtension.class)}.
 *
 * <p>Tests can take parameters of the types {@link TestCluster} and {@link Oarlock}. Each such client ends with its test.
 */
public final class OarlockExtension implements BeforeAllCallback, AfterAllCallback, AfterEachCallback, ParameterResolver {
    private static final ExtensionContext.Namespace NAMESPACE = ExtensionContext.Namespace.create(OarlockExtension.class);

    /**
     * The things that end with one class or one test. A store would also return those of its parents, so each has its own
     * key.
     */
    private record Cleanups(Deque<Runnable> steps) {}

    @Override
    public void beforeAll(ExtensionContext context) {
        // A nested class shares the cluster of its outer class.
        if (context.getStore(NAMESPACE).get("cluster") != null) return;
        TestCluster cluster = TestCluster.start();
        context.getStore(NAMESPACE).put("cluster", (Supplier<TestCluster>) () -> cluster);
        cleanups(context).push(cluster::close);
    }

    @Override
    public void afterEach(ExtensionContext context) {
        cleanups(context).forEach(Runnable::run);
    }

    @Override
    public void afterAll(ExtensionContext context) {
        cleanups(context).forEach(Runnable::run);
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        Class<?> type = parameter.getParameter().getType();
        // An annotation, such as Spring's @Autowired, asks for another extension.
        return (type == TestCluster.class || type == Oarlock.class) && parameter.getParameter().getAnnotations().length == 0;
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        // On a single method, the extension has seen no class begin.
        beforeAll(context);
        TestCluster cluster = (TestCluster) context.getStore(NAMESPACE).get("cluster", Supplier.class).get();
        if (parameter.getParameter().getType() == TestCluster.class) return cluster;

        Oarlock client = Oarlock.builder().endpoints(cluster.endpoint()).build();
        cleanups(context).push(client::closeNow);
        return client;
    }

    private static Deque<Runnable> cleanups(ExtensionContext context) {
        ExtensionContext.Store store = context.getStore(NAMESPACE);
        if (store.get(context.getUniqueId()) == null) store.put(context.getUniqueId(), new Cleanups(new ArrayDeque<>()));
        return store.get(context.getUniqueId(), Cleanups.class).steps();
    }
}
