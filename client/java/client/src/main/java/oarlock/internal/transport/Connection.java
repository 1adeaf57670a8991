package oarlock.internal.transport;

import io.netty.bootstrap.Bootstrap;
import io.netty.buffer.UnpooledByteBufAllocator;
import io.netty.channel.Channel;
import io.netty.channel.ChannelException;
import io.netty.channel.ChannelFuture;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelInboundHandlerAdapter;
import io.netty.channel.ChannelInitializer;
import io.netty.channel.ChannelOption;
import io.netty.channel.EventLoop;
import io.netty.channel.MultiThreadIoEventLoopGroup;
import io.netty.channel.nio.NioIoHandler;
import io.netty.channel.socket.nio.NioSocketChannel;
import io.netty.handler.codec.http2.DefaultHttp2Headers;
import io.netty.handler.codec.http2.DefaultHttp2WindowUpdateFrame;
import io.netty.handler.codec.http2.Http2FrameCodecBuilder;
import io.netty.handler.codec.http2.Http2GoAwayFrame;
import io.netty.handler.codec.http2.Http2Headers;
import io.netty.handler.codec.http2.Http2MultiplexHandler;
import io.netty.handler.codec.http2.Http2Settings;
import io.netty.handler.ssl.SslContext;
import io.netty.util.ReferenceCountUtil;
import io.netty.util.concurrent.DefaultThreadFactory;
import io.netty.util.concurrent.Promise;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import javax.net.ssl.SSLException;
import oarlock.internal.Errors;
import oarlock.internal.Json;
import oarlock.internal.Monitor;
import oarlock.internal.Signal;
import oarlock.internal.settings.Endpoint;

/**
 * One HTTP/2 connection. Even behind a TCP load balancer, all its requests reach the same member.
 *
 * <p>The JDK's own client cannot promise that: it chooses a connection for each request, and replaces connections unseen.
 */
public final class Connection {
    /** All clients share one thread for the network. It only moves bytes. */
    private static final EventLoop LOOP =
        new MultiThreadIoEventLoopGroup(1, new DefaultThreadFactory("oarlock-io", true), NioIoHandler.newFactory()).next();
    /** The window for all streams together is so large that those which the program does not read cannot block the others. */
    private static final int CONNECTION_WINDOW_BYTES = 1 << 30;

    final Endpoint endpoint;
    final InetAddress address;
    final Monitor monitor;
    /** Succeeds when streams can be opened. */
    final Promise<Channel> ready = LOOP.newPromise();
    /** Raised when the client leaves the connection, which ends its streams and long polls. */
    final Signal retired = new Signal();
    volatile String failure;

    private final Channel channel;
    private final Set<Exchange> exchanges = new HashSet<>();
    private volatile boolean isEnding;

    /** Begins to connect. It needs no monitor, because the first connection loads many classes. */
    Connection(Endpoint endpoint, InetAddress address, SslContext tls, Monitor monitor) {
        this.endpoint = endpoint;
        this.address = address;
        this.monitor = monitor;

        Http2Settings settings = Http2Settings.defaultSettings().pushEnabled(false).initialWindowSize(Exchange.WINDOW_BYTES);
        var codec = Http2FrameCodecBuilder.forClient()
            .initialSettings(settings).encoderEnforceMaxConcurrentStreams(true).gracefulShutdownTimeoutMillis(0).build();
        var streams = new Http2MultiplexHandler(new ChannelInboundHandlerAdapter());
        var encryption = tls == null ? null : tls.newHandler(UnpooledByteBufAllocator.DEFAULT, endpoint.host(), endpoint.port());

        channel = openSocket();
        ChannelFuture connecting = new Bootstrap().group(LOOP).channelFactory(() -> channel)
            .option(ChannelOption.ALLOCATOR, new UnpooledByteBufAllocator(false))
            .handler(new ChannelInitializer<>() {
                @Override
                protected void initChannel(Channel created) {
                    if (encryption != null) created.pipeline().addLast(encryption);
                    created.pipeline().addLast(codec, streams, new Observer());
                }
            })
            .connect(new InetSocketAddress(address, endpoint.port()));
        connecting.addListener(result -> {
            if (!result.isSuccess()) fail(result.cause());
        });
    }

    boolean isOpen() {
        return !isEnding && !retired.isRaised() && channel.isOpen();
    }

    boolean isUnused() {
        return !channel.isOpen() && exchanges.isEmpty();
    }

    /** Ends streams and long polls, and closes the connection when the other requests have ended. */
    public void retire() {
        retired.raise(Errors.unavailable("the client has left " + endpoint));
        if (exchanges.isEmpty()) channel.close();
    }

    public void destroy() {
        retire();
        for (Exchange exchange : List.copyOf(exchanges)) exchange.cancel("the connection was closed");
    }

    /** Sends a request. With a signal, it is a stream or a long poll, which that signal or {@link #retire} ends. */
    Exchange begin(String method, Json body, Map<String, String> headers, boolean isStream, Signal signal) {
        if (!isOpen() && ready.isSuccess()) throw Errors.unavailable("the connection to " + endpoint + " is closed");
        Http2Headers head = new DefaultHttp2Headers()
            .method("POST").scheme(endpoint.scheme()).authority(endpoint.authority()).path("/v1/api/" + method);
        head.set("content-type", "application/json");
        headers.forEach(head::set);

        Exchange exchange = new Exchange(this, isStream);
        exchanges.add(exchange);
        exchange.start(head, body.toBytes(), signal);
        return exchange;
    }

    void forget(Exchange exchange) {
        exchanges.remove(exchange);
        if (retired.isRaised() && exchanges.isEmpty()) channel.close();
    }

    /** Fails as an unreachable member does, for example while the process has too many open files. */
    private static Channel openSocket() {
        try {
            return new NioSocketChannel();
        } catch (ChannelException error) {
            throw Errors.unavailable("cannot open a socket: " + error.getCause());
        }
    }

    private void fail(Throwable cause) {
        Throwable reported = cause.getCause() instanceof SSLException tls ? tls : cause;
        if (failure == null) failure = Objects.toString(reported.getMessage(), "the connection was closed");
        isEnding = true;
        ready.tryFailure(cause);
    }

    /** Receives the events of the connection as a whole. */
    private final class Observer extends ChannelInboundHandlerAdapter {
        @Override
        public void channelActive(ChannelHandlerContext context) {
            context.write(new DefaultHttp2WindowUpdateFrame(CONNECTION_WINDOW_BYTES));
            ready.trySuccess(context.channel());
        }

        @Override
        public void channelRead(ChannelHandlerContext context, Object frame) {
            if (frame instanceof Http2GoAwayFrame) isEnding = true;
            ReferenceCountUtil.release(frame);
        }

        @Override
        public void exceptionCaught(ChannelHandlerContext context, Throwable cause) {
            fail(cause);
            context.close();
        }
    }
}
