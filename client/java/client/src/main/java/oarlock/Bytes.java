package oarlock;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.Arrays;

/** An immutable key or value. Strings are encoded as UTF-8, and bytes are compared without a sign. */
public final class Bytes implements Comparable<Bytes> {
    private final byte[] content;

    private Bytes(byte[] content) {
        this.content = content;
    }

    /** Encodes a string. */
    public static Bytes of(String text) {
        return new Bytes(text.getBytes(UTF_8));
    }

    /** Copies an array. */
    public static Bytes of(byte[] content) {
        return new Bytes(content.clone());
    }

    /** Returns a copy of the bytes. */
    public byte[] toArray() {
        return content.clone();
    }

    /** Returns the number of bytes. */
    public int length() {
        return content.length;
    }

    /** Decodes the bytes. */
    @Override
    public String toString() {
        return new String(content, UTF_8);
    }

    @Override
    public int compareTo(Bytes other) {
        return Arrays.compareUnsigned(content, other.content);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof Bytes bytes && Arrays.equals(content, bytes.content);
    }

    @Override
    public int hashCode() {
        return Arrays.hashCode(content);
    }
}
