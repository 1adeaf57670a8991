package oarlock.internal.transport;

import static oarlock.internal.Clock.now;

import io.netty.buffer.ByteBufUtil;
import io.netty.buffer.Unpooled;
import io.netty.channel.Channel;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelInboundHandlerAdapter;
import io.netty.handler.codec.http2.DefaultHttp2DataFrame;
import io.netty.handler.codec.http2.DefaultHttp2HeadersFrame;
import io.netty.handler.codec.http2.Http2DataFrame;
import io.netty.handler.codec.http2.Http2Error;
import io.netty.handler.codec.http2.Http2GoAwayFrame;
import io.netty.handler.codec.http2.Http2Headers;
import io.netty.handler.codec.http2.Http2HeadersFrame;
import io.netty.handler.codec.http2.Http2ResetFrame;
import io.netty.handler.codec.http2.Http2StreamChannelBootstrap;
import io.netty.util.ReferenceCountUtil;
import java.io.ByteArrayOutputStream;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.Objects;
import java.util.function.BooleanSupplier;
import oarlock.internal.Errors;
import oarlock.internal.Event;
import oarlock.internal.Json;
import oarlock.internal.Monitor;
import oarlock.internal.Signal;

/** One request and its response, or its stream of messages. The network's thread adds what arrives, and one caller reads it. */
public final class Exchange implements AutoCloseable {
    static final int WINDOW_BYTES = 1 << 20;
    /** A wait that ends this late shows that the process was paused. A response may have arrived, and must still count. */
    private static final long PAUSE_MS = 100;

    private final Connection connection;
    private final Monitor monitor;
    private final boolean isStream;
    private final Event changed = new Event();
    private final Deque<byte[]> lines = new ArrayDeque<>();
    /** The bytes after the last line; the whole body, unless it is a successful stream. */
    private final ByteArrayOutputStream rest = new ByteArrayOutputStream();
    private volatile Channel stream;
    private Signal cutShort = new Signal();
    private Http2Headers headers;
    private long unreadBytes;
    private long chunkCount;
    private boolean hasEnded;
    private String failure;
    /** True if the member is known not to have begun the request. */
    private boolean isRefused;

    Exchange(Connection connection, boolean isStream) {
        this.connection = connection;
        this.monitor = connection.monitor;
        this.isStream = isStream;
    }

    void start(Http2Headers head, byte[] body, Signal signal) {
        connection.ready.addListener(connected -> {
            if (!connected.isSuccess()) {
                refuse();
                return;
            }
            // In the network's thread, the stream opens at once. So it exists before a later `cancel` looks for it.
            var opened = new Http2StreamChannelBootstrap(connection.ready.getNow()).handler(new Receiver()).open();
            if (!opened.isSuccess()) {
                refuse();
                return;
            }
            stream = opened.getNow();
            stream.write(new DefaultHttp2HeadersFrame(head));
            stream.writeAndFlush(new DefaultHttp2DataFrame(Unpooled.wrappedBuffer(body), true));
        });
        if (signal == null) return;
        cutShort = Signal.any(signal, connection.retired);
        cutShort.whenRaised(() -> cancel("the wait was cut short"));
    }

    /** Returns the response of a unary call. */
    Json response(long timeoutMs) {
        await(() -> hasEnded, timeoutMs);
        throwIfLost();
        return monitor.outside(() -> Responses.parse(connection.endpoint, headers, rest.toByteArray()));
    }

    /** Returns the next message of a stream, or null at its end. The caller's own time does not count as silence. */
    public Json nextMessage(long silenceMs) {
        while (lines.isEmpty() && !hasEnded) {
            long known = chunkCount;
            await(() -> hasEnded || chunkCount != known, silenceMs);
        }
        if (lines.isEmpty()) {
            throwIfLost();
            if (!Responses.isSuccess(headers) || rest.size() > 0) {
                Responses.parse(connection.endpoint, headers, rest.toByteArray());
            }
            return null;
        }

        byte[] line = lines.remove();
        unreadBytes -= line.length;
        if (lines.isEmpty()) stream.config().setAutoRead(true);
        return monitor.outside(() -> Responses.parseLine(connection.endpoint, line));
    }

    void cancel(String reason) {
        if (hasEnded) return;
        lines.clear();
        connection.ready.addListener(connected -> {
            if (stream != null) stream.close();
        });
        end(reason);
    }

    @Override
    public void close() {
        cancel("the call has ended");
    }

    private void await(BooleanSupplier condition, long timeoutMs) {
        long deadline = now() + timeoutMs;
        if (monitor.await(condition, timeoutMs, changed)) return;
        if (now() - deadline < PAUSE_MS || !monitor.await(condition, PAUSE_MS, changed)) cancel("no response in time");
    }

    private void throwIfLost() {
        if (failure == null) return;
        String message = connection.endpoint + " did not answer: " + Objects.requireNonNullElse(connection.failure, failure);
        throw isRefused ? Errors.unavailable(message) : Errors.unknown(message);
    }

    private void refuse() {
        monitor.run(() -> {
            isRefused = true;
            end("the request was not accepted");
        });
    }

    private void end(String reason) {
        if (hasEnded) return;
        hasEnded = true;
        failure = reason;
        cutShort.close();
        connection.forget(this);
        changed.fire();
    }

    private void receive(Object frame) {
        if (hasEnded) return;
        if (frame instanceof Http2HeadersFrame head) {
            if (headers == null) headers = head.headers();
            if (head.isEndStream()) end(null);
        } else if (frame instanceof Http2DataFrame data && headers != null) {
            append(ByteBufUtil.getBytes(data.content()));
            if (data.isEndStream()) end(null);
        }
    }

    private void append(byte[] chunk) {
        boolean hasLines = isStream && Responses.isSuccess(headers);
        int start = 0;
        for (int index = 0; hasLines && index < chunk.length; index++) {
            if (chunk[index] != '\n') continue;
            rest.write(chunk, start, index - start);
            lines.add(rest.toByteArray());
            unreadBytes += rest.size();
            rest.reset();
            start = index + 1;
        }
        rest.write(chunk, start, chunk.length - start);

        // The client reads only as fast as the program.
        if (unreadBytes > WINDOW_BYTES) stream.config().setAutoRead(false);
        chunkCount++;
        if (isStream) changed.fire();
    }

    private final class Receiver extends ChannelInboundHandlerAdapter {
        @Override
        public void channelRead(ChannelHandlerContext context, Object frame) {
            monitor.run(() -> receive(frame));
            ReferenceCountUtil.release(frame);
        }

        @Override
        public void userEventTriggered(ChannelHandlerContext context, Object event) {
            // Only in these two ways does HTTP/2 promise that the member has not begun the request.
            boolean isReset = event instanceof Http2ResetFrame reset && reset.errorCode() == Http2Error.REFUSED_STREAM.code();
            if (isReset || event instanceof Http2GoAwayFrame) refuse();
            ReferenceCountUtil.release(event);
        }

        @Override
        public void exceptionCaught(ChannelHandlerContext context, Throwable cause) {
            monitor.run(() -> cancel(cause.toString()));
        }

        @Override
        public void channelInactive(ChannelHandlerContext context) {
            // The reason for which a connection has broken may be reported only after its streams are closed.
            context.executor().execute(() -> monitor.run(() -> end("the connection was closed")));
        }
    }
}
